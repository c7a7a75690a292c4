//! Enums that are strings on the wire and may gain values in later versions.

/// Defines an enum with the given wire values, plus `Other` for any other value. The schema lists the known ones.
macro_rules! string_enum {
    (#[doc = $doc:literal] $name:ident { $(#[doc = $variant_doc:literal] $variant:ident = $value:literal,)+ }) => {
        #[doc = $doc]
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $(#[doc = $variant_doc] #[serde(rename = $value)] $variant,)+
            /// A value that this version does not know.
            #[serde(untagged)]
            Other(String),
        }

        impl $name {
            /// The wire value.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $value,)+
                    Self::Other(value) => value,
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                let description = concat!($doc, "\n", $("\n- `", $value, "`:", $variant_doc),+);
                $crate::schema::one_of_strings(&[$($value),+]).description(Some(description.trim())).into()
            }
        }

        impl utoipa::ToSchema for $name {}
    };
}

pub(crate) use string_enum;

#[cfg(test)]
mod tests {
    use crate::cluster::Consistency;

    #[test]
    fn known_and_unknown_values_round_trip() {
        for (text, value) in [("apart", Consistency::Diverged), ("new", Consistency::Other("new".into()))] {
            assert_eq!(serde_json::from_value::<Consistency>(text.into()).unwrap(), value);
            assert_eq!(serde_json::to_value(&value).unwrap(), text);
            assert_eq!(value.to_string(), text);
        }
    }
}
