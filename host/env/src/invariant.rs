//! Assertions that stay in the shipped binary, and end the process if they fail.
//!
//! A panic would end only its task, and a half-changed stream would serve on. Recovery from a crash is safe. Assert only
//! what this process has computed, never input or stored bytes.

/// Like `assert!`, but aborts the process.
#[macro_export]
macro_rules! invariant {
    ($holds:expr, $($message:tt)+) => {
        if !$holds {
            let _abort = $crate::AbortOnPanic;
            panic!($($message)+);
        }
    };
}

/// Aborts the process if it is dropped. Forget it once a change is complete.
pub struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        tracing::error!("aborting, because an internal check has failed; please report this bug");
        crate::stderr::flush();
        std::process::abort();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    const IS_CHILD: &str = "HEADWATER_TEST_VIOLATE";

    #[test]
    fn a_violation_aborts_the_process_even_if_the_panic_is_caught() {
        let is_child = std::env::var_os(IS_CHILD).is_some();
        let _ = std::panic::catch_unwind(|| invariant!(!is_child, "the position went back to {}", 7));
        if is_child {
            return;
        }

        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--nocapture", "a_violation_aborts"]).env(IS_CHILD, "1").output().unwrap();
        assert_eq!(output.status.signal(), Some(rustix::process::Signal::ABORT.as_raw()), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("the position went back to 7"),
            "{output:?}"
        );
    }
}
