//! Finds the schema of a store's table.
//!
//! The `search_path` can change with the role or the database, and behind a pooler with each statement. So it is
//! consulted only until the table is found, and a table that it hides never passes for an empty store.

use super::error::Error;
use super::pool::{Lane, Pool};
use super::primary::only;
use tokio_postgres::types::Type;

const SURVEY: &str = "WITH found AS (\
        SELECT nspname::text, pg_table_is_visible(c.oid) AS is_visible, relkind IN ('r', 'p') AND EXISTS (\
            SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'contents') AS is_store \
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE relname = $1::name AND relpersistence <> 't') \
    SELECT array(SELECT nspname FROM found WHERE is_visible OR is_store ORDER BY nspname), \
        (SELECT nspname FROM found WHERE is_visible), current_schema()::text, \
        (SELECT source FROM pg_settings WHERE name = 'search_path')";

/// Where the table is.
pub(super) enum Schema {
    Found(String),
    /// The store is empty. Has the schema for a new table, unless there is none that the user may use.
    Empty(Option<String>),
}

/// Fails if the `search_path` may have led away from the store's table.
pub(super) async fn find(pool: &Pool) -> Result<Schema, Error> {
    let settings = &pool.primary.settings;
    let table = &settings.table;
    let row = only(pool.query(Lane::Other, SURVEY, &[(table, Type::TEXT)], 0).await?)?;
    let schemas: Vec<String> = row.try_get(0)?;
    let visible: Option<String> = row.try_get(1)?;
    let current: Option<String> = row.try_get(2)?;
    let source: Option<&str> = row.try_get(3)?;

    let is_from_url = source == Some("client");
    let is_from_another_client = source == Some("session");
    match (settings.schema.clone(), visible) {
        (Some(named), _) if schemas.contains(&named) => Ok(Schema::Found(named)),
        (Some(named), _) => Ok(Schema::Empty(Some(named))),
        (None, Some(visible)) if schemas.len() == 1 || !is_from_another_client => Ok(Schema::Found(visible)),
        (None, None) if schemas.is_empty() || is_from_url => Ok(Schema::Empty(current)),
        (None, _) => {
            let names = Vec::from_iter(schemas.iter().map(|schema| format!("table={schema}.{table}")));
            Err(Error::Other(format!(
                "cannot tell which table is the store, because the search_path hides one named {table}; set {} in \
                 the store URL, or for a new store another table=SCHEMA.NAME",
                names.join(" or ")
            )))
        }
    }
}

/// The name of a table in SQL.
pub(super) fn qualify(schema: &str, table: &str) -> String {
    format!("\"{}\".\"{table}\"", schema.replace('"', "\"\""))
}

/// A string constant in SQL. The name of a schema can have any character.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
