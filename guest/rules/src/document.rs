//! Reads TOML values, with line numbers in errors. Avoids serde, which would make the component much larger.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub type Result<T> = std::result::Result<T, String>;

pub fn parse(text: &str) -> Result<Spanned<DeValue<'_>>> {
    match DeTable::parse(text) {
        Ok(table) => Ok(Spanned::new(table.span(), DeValue::Table(table.into_inner()))),
        Err(error) => Err(locate(text, error.span().map_or(0, |span| span.start), error.message())),
    }
}

fn locate(text: &str, offset: usize, message: &str) -> String {
    format!("line {}: {message}", line_at(text, offset))
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// The offsets of a text's line breaks, for finding the lines of many values.
pub struct Lines(Vec<usize>);

impl Lines {
    pub fn of(text: &str) -> Lines {
        Lines(text.match_indices('\n').map(|(offset, _)| offset).collect())
    }

    pub fn find(&self, value: Value) -> u32 {
        1 + self.0.partition_point(|offset| *offset < value.value.span().start) as u32
    }
}

/// A value with its key and position.
#[derive(Clone, Copy)]
pub struct Value<'a> {
    pub key: &'a str,
    text: &'a str,
    value: &'a Spanned<DeValue<'a>>,
}

impl<'a> Value<'a> {
    pub fn root(text: &'a str, value: &'a Spanned<DeValue<'a>>) -> Self {
        Self { key: "", text, value }
    }

    pub fn error(self, message: &str) -> String {
        locate(self.text, self.value.span().start, message)
    }

    pub fn line(self) -> usize {
        line_at(self.text, self.value.span().start)
    }

    pub fn must(self, requirement: &str) -> String {
        self.error(&format!("`{}` must {requirement}", self.key))
    }

    pub fn string(self) -> Result<&'a str> {
        self.value.get_ref().as_str().ok_or_else(|| match self.value.get_ref().is_table() {
            true => self.must("be a string, not a table; quote a key that contains dots"),
            false => self.must("be a quoted string"),
        })
    }

    pub fn boolean(self) -> Result<bool> {
        self.value.get_ref().as_bool().ok_or_else(|| self.must("be true or false"))
    }

    pub fn number(self) -> Option<u16> {
        self.large_number()?.try_into().ok()
    }

    pub fn large_number(self) -> Option<u32> {
        let integer = self.value.get_ref().as_integer()?;
        u32::from_str_radix(integer.as_str(), integer.radix()).ok()
    }

    /// Returns a number with at most two decimals, times 100. Parsing a float would take much more code.
    pub fn hundredths(self) -> Option<usize> {
        let Some(float) = self.value.get_ref().as_float() else {
            return Some(usize::from(self.number()?) * 100);
        };
        let (whole, decimals) = float.as_str().split_once('.')?;
        let decimals = decimals.trim_end_matches('0');
        if decimals.len() > 2 {
            return None;
        }
        format!("{whole}{decimals:0<2}").parse().ok()
    }

    pub fn is_list(self) -> bool {
        self.value.get_ref().is_array()
    }

    fn items(self) -> Option<Vec<Self>> {
        Some(self.value.get_ref().as_array()?.iter().map(|value| Self { value, ..self }).collect())
    }

    /// Returns the items of a list, or a single value as a list of one.
    pub fn one_or_more(self) -> Result<Vec<Self>> {
        let items = self.items().unwrap_or_else(|| vec![self]);
        if items.is_empty() { Err(self.must("not be an empty list")) } else { Ok(items) }
    }

    pub fn entries(self) -> Result<Vec<Self>> {
        let table =
            self.value.get_ref().as_table().ok_or_else(|| self.must("be a table: { key = \"value\" }"))?;
        Ok(table.iter().map(|(key, value)| Self { key: key.get_ref(), value, ..self }).collect())
    }

    /// The value of a key, if this is a table that has it.
    pub fn get(self, key: &str) -> Option<Self> {
        self.entries().ok()?.into_iter().find(|entry| entry.key == key)
    }

    /// Returns the values of these keys. Any other key is an error.
    pub fn fields<const N: usize>(self, keys: [&str; N]) -> Result<[Option<Self>; N]> {
        let mut fields = [None; N];
        for entry in self.entries()? {
            fields[entry.position_in(&keys)?] = Some(entry);
        }
        Ok(fields)
    }

    fn position_in(self, keys: &[&str]) -> Result<usize> {
        let unknown = || format!("unknown key `{}`, expected one of `{}`", self.key, keys.join("`, `"));
        keys.iter().position(|key| *key == self.key).ok_or_else(|| self.error(&unknown()))
    }
}

/// Returns the rules of a `[[section]]`.
pub fn rules(section: Option<Value<'_>>, max: usize) -> Result<Vec<Value<'_>>> {
    let Some(section) = section else { return Ok(Vec::new()) };
    let key = section.key;
    let rules =
        section.items().ok_or_else(|| section.must(&format!("be a list of rules: write [[{key}]]")))?;
    match rules.get(max) {
        Some(extra) => Err(extra.error(&format!("more than {max} [[{key}]] rules"))),
        None => Ok(rules),
    }
}
