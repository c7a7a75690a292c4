//! The cause and message of a failed call.

use crate::counters::Cause;
use crate::engine::{Guest, cause_of, is_host_error};
use headwater_node_metadata::NodeId;
use std::sync::Arc;
use wasmtime::{Store, Trap};

const MAX_PANIC_BYTES: usize = 1024;

/// The message of an exception that the guest did not catch.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Exception(String);

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Fault {
    pub cause: Cause,
    /// One line, for logs and tools.
    pub message: Arc<str>,
    /// The same for the replicated state. Every release must give the same text, unless the cause is `Host`.
    pub replicated: Arc<str>,
    /// The call ran out of fuel, and a larger budget would give it more.
    pub needs_budget: bool,
}

impl Fault {
    /// Attributes the error of a call in `store` to the host or the guest.
    pub(crate) fn new(store: &Store<Guest>, error: &wasmtime::Error) -> Fault {
        if store.data().host_failed {
            return Fault::host("memory for a guest");
        }
        if is_host_error(error) {
            return Fault::host(format!("a free instance: {error:#}"));
        }
        let cause = cause_of(error);
        let needs_budget = cause == Cause::Fuel && store.data().allowance.raisable_budget().is_some();
        let mut fault = Fault { needs_budget, ..Fault::of(cause, describe(store, error)) };
        let message = match cause {
            Cause::Fuel => describe_fuel_limit(store, error),
            _ => describe_memory_limit(store, error),
        };
        if let Some(message) = message {
            fault.message = message.into();
        }
        fault
    }

    pub(crate) fn of(cause: Cause, message: impl Into<Arc<str>>) -> Fault {
        let message = message.into();
        Fault { cause, replicated: message.clone(), message, needs_budget: false }
    }

    /// The host lacks a resource.
    pub(crate) fn host(missing: impl Into<Arc<str>>) -> Fault {
        Fault::of(Cause::Host, missing)
    }

    pub(crate) fn not_a_candidate(node: NodeId) -> Fault {
        Fault::of(Cause::NotACandidate, format!("node {node} is not a candidate"))
    }
}

impl From<Cause> for Fault {
    fn from(cause: Cause) -> Fault {
        let message =
            if cause == Cause::Nonsense { "routed to an unknown node or to itself" } else { cause.as_str() };
        Fault::of(cause, message)
    }
}

/// Checks a call whose result must be the same on every node. A guest can survive a failed host allocation
/// and then return a different result.
pub(crate) fn check_call<T>(store: &mut Store<Guest>, result: wasmtime::Result<T>) -> Result<T, Fault> {
    let result = result.and_then(|value| {
        check_return(store)?;
        wasmtime::ensure!(!store.data().host_failed, "memory growth failed");
        Ok(value)
    });
    result.map_err(|error| Fault::new(store, &error))
}

/// Fails if the guest reports an exception or returned with no fuel left. The engine checks fuel only at calls and
/// loops, so straight-line code runs to completion.
pub(crate) fn check_return(store: &mut Store<Guest>) -> wasmtime::Result<()> {
    check_exception(store)?;
    if store.get_fuel()? == 0 { Err(Trap::OutOfFuel.into()) } else { Ok(()) }
}

/// Fails if the guest reports an exception.
pub(crate) fn check_exception(store: &mut Store<Guest>) -> wasmtime::Result<()> {
    let Some(take) = store.data().take_exception else { return Ok(()) };
    let (Some(message),) = take.call(store, ())? else { return Ok(()) };
    Err(Exception(message[..message.floor_char_boundary(MAX_PANIC_BYTES)].replace(char::is_control, " "))
        .into())
}

fn describe(store: &Store<Guest>, error: &wasmtime::Error) -> String {
    guest_message(store, error).unwrap_or_else(|| match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => store.data().allowance.exceeded_replicated(),
        Some(trap) => trap.to_string(),
        None => "invalid result or size limit exceeded".to_owned(),
    })
}

fn describe_fuel_limit(store: &Store<Guest>, error: &wasmtime::Error) -> Option<String> {
    guest_message(store, error).is_none().then(|| store.data().allowance.exceeded())
}

fn describe_memory_limit(store: &Store<Guest>, error: &wasmtime::Error) -> Option<String> {
    let limit = store.data().memory_exceeded()?;
    Some(match guest_message(store, error) {
        Some(message) => format!("{limit}; {message}"),
        // An allocator aborts without a message.
        None => limit,
    })
}

fn guest_message(store: &Store<Guest>, error: &wasmtime::Error) -> Option<String> {
    panic_message(store).or_else(|| error.downcast_ref::<Exception>().map(Exception::to_string))
}

fn panic_message(store: &Store<Guest>) -> Option<String> {
    // The bounds were checked when the guest returned the list, and memory never shrinks.
    let buffer = store.data().panic_buffer.as_ref()?.as_le_slice(store);
    let length = buffer.iter().take(MAX_PANIC_BYTES).take_while(|byte| **byte != 0).count();
    (length > 0).then(|| String::from_utf8_lossy(&buffer[..length]).replace(char::is_control, " "))
}
