//! Which roles have access to a store's table.
//!
//! Row-level security would also keep other roles out, but one that runs a node or a backup would then see an empty
//! store instead of an error. So privileges are revoked.

use super::error::Error;
use super::pool::{Lane, Pool};
use super::primary::only;
use super::schema::literal;
use crate::backend::database::Sharing;

/// Selects the roles, other than the owner and this process's own, that have a privilege on the table or on a column.
/// They are quoted for SQL.
fn select_other_roles(table: &str) -> String {
    format!(
        "SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END \
         FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND NOT attisdropped, aclexplode(relacl || attacl) \
         WHERE c.oid = {}::regclass AND grantee <> relowner AND pg_get_userbyid(grantee) <> current_user ORDER BY 1",
        literal(table)
    )
}

/// The PL/pgSQL that takes back what the database's default privileges have granted on a new table.
pub(super) fn revoke_defaults(table: &str) -> String {
    format!(
        "DECLARE other_role text;
        BEGIN
            FOR other_role IN {} LOOP
                EXECUTE {} || other_role;
            END LOOP;
        END;",
        select_other_roles(table),
        literal(&format!("REVOKE ALL ON {table} FROM "))
    )
}

/// `None` if no other role has a privilege on the table.
pub(super) async fn sharing(pool: &Pool, table: &str) -> Result<Option<Sharing>, Error> {
    let rows = pool.query(Lane::Other, &select_other_roles(table), &[], 0).await?;
    if rows.is_empty() {
        return Ok(None);
    }

    let printable = |name: &str| name.replace(char::is_control, " ");
    let roles = rows.iter().map(|row| row.try_get(0).map(printable)).collect::<Result<_, _>>()?;
    Ok(Some(Sharing { table: printable(table), roles }))
}

/// Fails if the table may only look empty, because row-level security hides its rows from this role.
pub(super) async fn check_rows_are_visible(pool: &Pool, table: &str) -> Result<(), Error> {
    let select = format!(
        "SELECT row_security_active({}::regclass) AND NOT EXISTS (SELECT FROM {table})",
        literal(table)
    );
    let row = only(pool.query(Lane::Other, &select, &[], 0).await?)?;
    if row.try_get::<_, bool>(0)? {
        return Err(Error::HiddenRows);
    }
    Ok(())
}
