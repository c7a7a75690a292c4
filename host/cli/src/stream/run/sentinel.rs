//! Tells a signal to the whole process group, such as Ctrl-C, from one to this process alone.
//!
//! The kernel does not report the difference. So an idle process waits in the group, where any such signal kills it.

use headwater_node_env::Env;
use rustix::process::Pid;
use std::process::{Child, Command, Stdio};

/// The idle process. If it cannot be started, every signal counts as sent to this process alone.
pub(crate) struct Sentinel(Option<Child>);

impl Sentinel {
    pub(crate) fn start() -> Sentinel {
        let mut command = Command::new("/bin/cat");
        // SIGQUIT must not leave a core file in the job's directory.
        command.env_clear().current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Sentinel(command.spawn().ok())
    }

    pub(crate) fn pid(&self) -> Option<Pid> {
        self.0.as_ref().map(Pid::from_child)
    }

    /// Ends the process by closing its stdin. Returns whether a signal had killed it before.
    pub(crate) async fn finish(&mut self, env: &Env) -> bool {
        let Some(mut child) = self.0.take() else { return false };
        // The wait fails if the process was already reaped with those of the job.
        !env.blocking(move || child.wait()).await.is_ok_and(|status| status.success())
    }
}
