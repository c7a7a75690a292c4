//! A real PostgreSQL server on loopback, and PgBouncer in front of it.
//!
//! Clients log in with SCRAM as the owner of one database, who is not a superuser.

use crate::node::{Settings, held};
use crate::proxy::{PeerProxy, Sources};
use crate::tls::Identity;
use crate::watchdog::Watchdog;
use crate::{eventually, ports, tools};
use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

/// The password of every user.
pub const PASSWORD: &str = "test-database-password";
/// The user of the clients, and their database.
const NAME: &str = "headwater";
const SUPERUSER: &str = "admin";
/// Runs the servers if the tests run as root, which both refuse.
const NOBODY: u32 = 65534;

/// The URL of a store in the server, pooler or proxy at `port`.
pub fn url_at(port: u16, table: &str) -> String {
    format!("postgres://{NAME}@127.0.0.1:{port}/{NAME}?table={table}")
}

/// A server. Dropping it deletes its data.
pub struct Postgres {
    process: Mutex<Option<Process>>,
    directory: Directory,
    port: u16,
}

impl Postgres {
    /// Starts an empty server.
    pub async fn start() -> Result<Postgres> {
        let server = Postgres::new()?;
        server.directory.write("password", PASSWORD)?;
        let mut initdb = server.command("initdb", SUPERUSER)?;
        initdb.args(["--username", SUPERUSER, "--pwfile=password", "--auth=scram-sha-256", "--no-sync"]);
        initdb.args(["--locale=C", "--encoding=UTF8", "data"]);
        output(initdb).await?;
        server.restart().await?;
        let user = format!("CREATE USER {NAME} PASSWORD '{PASSWORD}'");
        server.psql("postgres", &[&user, &format!("CREATE DATABASE {NAME} OWNER {NAME}")]).await?;
        Ok(server)
    }

    fn new() -> Result<Postgres> {
        let port = ports::reserve();
        Ok(Postgres { process: Mutex::default(), directory: Directory::new(port)?, port })
    }

    /// The port, which survives restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The URL of the store in `table`.
    pub fn url(&self, table: &str) -> String {
        url_at(self.port, table)
    }

    /// The variables that give a client access.
    pub fn environment(&self) -> BTreeMap<String, String> {
        [("PGPASSWORD".to_owned(), PASSWORD.to_owned())].into()
    }

    /// For [`Builder::each`](crate::Builder::each): makes `table` the store of a node.
    pub fn as_store(&self, table: &str) -> impl Fn(&mut Settings) + Send + Sync + use<> {
        let (url, environment) = (self.url(table), self.environment());
        move |settings| {
            settings.store.clone_from(&url);
            settings.env.extend(environment.clone());
        }
    }

    /// For [`Builder::each`](crate::Builder::each): makes `table` the WAL store of a node.
    pub fn as_wal_store(&self, table: &str) -> impl Fn(&mut Settings) + Send + Sync + use<> {
        let mut environment = self.environment();
        environment.insert("HEADWATER_WAL_STORE".to_owned(), self.url(table));
        move |settings| settings.env.extend(environment.clone())
    }

    /// Stops the server immediately, without a checkpoint.
    pub async fn stop(&self) -> Result<()> {
        let process = held(&self.process).take();
        Ok(tokio::task::spawn_blocking(|| drop(process)).await?)
    }

    /// Stops the server if it is running, starts it, and waits until it has recovered.
    pub async fn restart(&self) -> Result<()> {
        self.stop().await?;
        let mut postgres = self.command("postgres", SUPERUSER)?;
        postgres.args(["-D", "data", "-h", "127.0.0.1", "-p", &self.port.to_string(), "-k", ""]);
        *held(&self.process) = Some(Process::spawn(postgres, &self.directory)?);
        eventually("PostgreSQL", || self.psql("postgres", &["SELECT"])).await.map(drop)
    }

    /// Suspends all of the server's processes until the result is dropped.
    pub fn pause(&self) -> Result<Paused> {
        let server =
            Pid::from_child(&held(&self.process).as_ref().context("PostgreSQL is not running")?.child);
        let mut paused = Paused(vec![server]);
        kill_process(server, Signal::STOP)?;
        // Each backend has its own process group.
        let parent = format!("\nPPid:\t{}\n", server.as_raw_nonzero());
        for entry in fs::read_dir("/proc")?.flatten() {
            if fs::read_to_string(entry.path().join("status")).is_ok_and(|status| status.contains(&parent)) {
                let pid =
                    Pid::from_raw(entry.file_name().to_string_lossy().parse()?).context("no process id")?;
                paused.0.extend(kill_process(pid, Signal::STOP).is_ok().then_some(pid));
            }
        }
        Ok(paused)
    }

    /// Runs a statement as a superuser in the clients' database. Returns one line per row.
    pub async fn sql(&self, statement: &str) -> Result<String> {
        self.psql(NAME, &[statement]).await
    }

    /// Runs the output of `pg_dump` as the clients' user.
    pub async fn load(&self, dump: &str) -> Result<()> {
        self.directory.write("dump.sql", dump)?;
        let mut psql = self.command("psql", NAME)?;
        psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f", "dump.sql"]);
        output(psql).await.map(drop)
    }

    /// Changes a setting of the running server.
    pub async fn set(&self, name: &str, value: &str) -> Result<()> {
        self.psql(NAME, &[&format!("ALTER SYSTEM SET {name} = '{value}'"), "SELECT pg_reload_conf()"])
            .await?;
        eventually(name, || async {
            let found = self.sql(&format!("SHOW {name}")).await?;
            ensure!(found == value, "it is {found}");
            Ok(())
        })
        .await
    }

    /// Offers TLS to new connections.
    pub async fn enable_tls(&self, identity: &Identity) -> Result<()> {
        self.set("ssl", "off").await?;
        self.directory.write("data/server.crt", &identity.cert)?;
        self.directory.write("data/server.key", &identity.key)?;
        self.set("ssl", "on").await
    }

    /// Starts an independent server with the current contents of this one.
    pub async fn copy(&self) -> Result<Postgres> {
        self.base_backup(&[]).await
    }

    /// Starts a read-only replica.
    pub async fn standby(&self) -> Result<Postgres> {
        self.base_backup(&["--write-recovery-conf"]).await
    }

    /// Starts a replica, and makes commits wait for it.
    pub async fn synchronous_standby(&self) -> Result<Postgres> {
        let standby = self.standby().await?;
        self.set("synchronous_standby_names", "*").await?;
        eventually("a synchronous standby", || async {
            ensure!(self.sql("SELECT sync_state FROM pg_stat_replication").await? == "sync");
            Ok(())
        })
        .await?;
        Ok(standby)
    }

    /// Makes this replica stop receiving, so that it falls behind.
    pub async fn disconnect(&self) -> Result<()> {
        self.set("primary_conninfo", "").await?;
        eventually("the end of replication", || async {
            ensure!(self.sql("SELECT count(*) FROM pg_stat_wal_receiver").await? == "0");
            Ok(())
        })
        .await
    }

    /// Makes this replica a primary.
    pub async fn promote(&self) -> Result<()> {
        ensure!(self.sql("SELECT pg_promote()").await? == "t", "the promotion timed out");
        Ok(())
    }

    /// Makes TLS clients log in with a certificate of this CA instead of a password.
    pub async fn require_client_certificates(&self, authority: &str) -> Result<()> {
        self.directory.write("data/clients.crt", authority)?;
        let rules = format!("hostssl all {NAME} all cert\nhost all {SUPERUSER} all scram-sha-256\n");
        self.directory.write("data/pg_hba.conf", &rules)?;
        self.set("ssl_ca_file", "clients.crt").await
    }

    async fn base_backup(&self, args: &[&str]) -> Result<Postgres> {
        let copy = Postgres::new()?;
        let mut backup = self.command("pg_basebackup", SUPERUSER)?;
        backup.args(["--checkpoint=fast", "--no-sync", "--no-manifest"]).args(args);
        backup.arg("--pgdata").arg(copy.data());
        output(backup).await?;
        copy.restart().await?;
        Ok(copy)
    }

    /// Restarts this server with the data of `other`, which ends. Like a restore or a failover.
    pub async fn replace_with(&self, other: &Postgres) -> Result<()> {
        self.stop().await?;
        other.stop().await?;
        fs::remove_dir_all(self.data())?;
        fs::rename(other.data(), self.data())?;
        self.restart().await
    }

    /// Starts a proxy that can cut connections. See [`url_at`].
    pub async fn proxy(&self) -> Result<PeerProxy> {
        PeerProxy::start(self.port, Sources::default()).await
    }

    fn data(&self) -> PathBuf {
        self.directory.0.join("data")
    }

    async fn psql(&self, database: &str, statements: &[&str]) -> Result<String> {
        let mut psql = self.command("psql", SUPERUSER)?;
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-d", database]);
        psql.args(statements.iter().flat_map(|statement| ["-c", statement]));
        output(psql).await
    }

    /// One of PostgreSQL's programs, set up to connect to this server.
    fn command(&self, program: &str, user: &str) -> Result<Command> {
        let mut command = Command::new(tools::postgres()?.join(program));
        command.current_dir(&self.directory.0).env_clear().env("PGPORT", self.port.to_string());
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", user), ("PGPASSWORD", PASSWORD)]);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        Ok(command)
    }
}

/// Resumes a paused server when it is dropped.
pub struct Paused(Vec<Pid>);

impl Drop for Paused {
    fn drop(&mut self) {
        for pid in self.0.iter().rev() {
            let _ = kill_process(*pid, Signal::CONT);
        }
    }
}

/// PgBouncer in transaction mode. It has only two server connections, so clients keep changing theirs.
pub struct PgBouncer {
    _process: Process,
    _directory: Directory,
    port: u16,
}

impl PgBouncer {
    /// Runs a statement through the pooler, as the clients' user.
    pub async fn sql(&self, server: &Postgres, statement: &str) -> Result<()> {
        let mut psql = server.command("psql", NAME)?;
        psql.env("PGPORT", self.port.to_string()).args(["--no-psqlrc", "--command", statement]);
        output(psql).await.map(drop)
    }

    /// Starts a pooler for `server`.
    pub async fn start(server: &Postgres) -> Result<PgBouncer> {
        let port = ports::reserve();
        let directory = Directory::new(port)?;
        directory.write("users", &format!("\"{NAME}\" \"{PASSWORD}\"\n"))?;
        let config = format!(
            "[databases]\n{NAME} = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\n\
             pool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1\nserver_login_retry = 1\n",
            server.port
        );
        directory.write("pgbouncer.ini", &config)?;
        let mut command = Command::new(tools::pgbouncer()?);
        command
            .current_dir(&directory.0)
            .args(geteuid().is_root().then_some("--user=nobody"))
            .arg("pgbouncer.ini");
        let pooler =
            PgBouncer { _process: Process::spawn(command, &directory)?, _directory: directory, port };
        eventually("PgBouncer", || async {
            let mut psql = server.command("psql", NAME)?;
            psql.args(["-X", "-p", &port.to_string(), "-c", "SELECT"]);
            output(psql).await
        })
        .await?;
        Ok(pooler)
    }

    /// The port for [`url_at`].
    pub fn port(&self) -> u16 {
        self.port
    }
}

async fn output(command: Command) -> Result<String> {
    let mut command = tokio::process::Command::from(command);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

struct Process {
    child: Child,
    _watchdog: Watchdog,
}

impl Process {
    fn spawn(mut command: Command, directory: &Directory) -> Result<Process> {
        let log = File::options().create(true).append(true).open(directory.0.join("log"))?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        let child = child.with_context(|| format!("cannot start {command:?}"))?;
        Ok(Process { _watchdog: Watchdog::start(&child)?, child })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Unlike SIGKILL, this also ends PostgreSQL's other processes before it exits.
        let _ = kill_process(Pid::from_child(&self.child), Signal::QUIT);
        let _ = self.child.wait();
    }
}

/// The files of a server. They are not in the target directory, which its user may be unable to reach.
struct Directory(PathBuf);

impl Directory {
    fn new(port: u16) -> Result<Directory> {
        let path = std::env::temp_dir().join(format!("headwater-postgres-{}-{port}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path)?;
        hand_over(&path)?;
        Ok(Directory(path))
    }

    fn write(&self, name: &str, contents: &str) -> Result<()> {
        let path = self.0.join(name);
        let mut file = File::options().create(true).write(true).truncate(true).mode(0o600).open(&path)?;
        file.write_all(contents.as_bytes())?;
        hand_over(&path)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Shown only if the test fails.
        let log = fs::read_to_string(self.0.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        println!("--- {}\n{}", self.0.display(), lines[lines.len().saturating_sub(20)..].join("\n"));
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn hand_over(path: &Path) -> Result<()> {
    let owner = geteuid().is_root().then_some(NOBODY);
    Ok(chown(path, owner, owner)?)
}
