//! Passes the author of a request to its proposals, for the audit trail of policies.

use headwater_node_metadata::Command;
use headwater_node_metadata::access::Author;

tokio::task_local! {
    static AUTHOR: Option<Author>;
}

/// Runs a handler on behalf of `author`.
pub(crate) fn on_behalf_of<F: Future>(author: Option<Author>, handler: F) -> impl Future<Output = F::Output> {
    AUTHOR.scope(author, handler)
}

/// Adds the author of the current request to a command, if the audit trail records it.
pub(crate) fn authored(command: Command) -> Command {
    match AUTHOR.try_with(Option::clone) {
        Ok(Some(author)) => command.authored_by(author),
        _ => command,
    }
}
