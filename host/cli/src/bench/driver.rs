//! Runs an operation on many connections, according to a schedule.

use super::client::Connection;
use super::measurement::Measurement;
use super::progress::Progress;
use super::schedule::Schedule;
use futures_util::future::join_all;
use headwater_client::internal::{Proxies, Roots, Token};
use headwater_node_env::Env;
use http::{HeaderMap, Uri};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The unit of work that is timed. Each worker has its own clone.
pub(crate) trait Operation: Clone + Send + 'static {
    /// Performs the operation with this sequence number and returns the size of its payload.
    fn run(
        &mut self,
        connection: &mut Connection,
        number: usize,
    ) -> impl Future<Output = anyhow::Result<usize>> + Send;

    /// How many operations a successful run counts as, each with its latency and payload.
    fn repetitions(&self) -> usize {
        1
    }

    /// One URL of each server to connect to before an open loop starts.
    fn servers(&self) -> Vec<Uri> {
        Vec::new()
    }
}

/// The settings of a load generator.
#[derive(Clone)]
pub(crate) struct Driver {
    pub env: Env,
    pub connections: usize,
    /// Extra headers, and the server that receives them.
    pub headers: Option<Arc<(Uri, HeaderMap)>>,
    /// The `Authorization` value for the server and the nodes that it redirects to.
    pub token: Option<Arc<Token>>,
    pub roots: Roots,
    pub proxies: Proxies,
    /// Ends a run early. Requests in flight still finish, so that cleanup cannot overtake a create.
    pub stop: CancellationToken,
    /// The name under which progress is printed.
    pub label: Option<&'static str>,
}

/// The state that the workers of one run share.
struct Run {
    driver: Driver,
    schedule: Schedule,
    start: Duration,
    next: AtomicUsize,
    progress: Progress,
}

impl Driver {
    /// Creates a driver that prints nothing.
    pub(crate) fn new(env: &Env, connections: usize) -> Driver {
        Driver {
            env: env.clone(),
            connections,
            headers: None,
            token: None,
            roots: Roots::default(),
            proxies: Proxies::default(),
            stop: CancellationToken::new(),
            label: None,
        }
    }

    /// The same driver, printing its progress every second.
    pub(crate) fn labelled(&self, label: &'static str) -> Driver {
        Driver { label: Some(label), ..self.clone() }
    }

    /// Runs one worker per connection and merges their results.
    pub(crate) async fn run(&self, schedule: Schedule, operation: impl Operation) -> Measurement {
        // At a low rate, handshakes would otherwise dominate the upper percentiles.
        let servers =
            if matches!(schedule, Schedule::OpenLoop { .. }) { operation.servers() } else { Vec::new() };
        let connections = join_all((0..self.connections).map(|_| self.connect(&servers))).await;
        let run = Arc::new(Run {
            driver: self.clone(),
            schedule,
            start: self.env.clock.monotonic(),
            next: AtomicUsize::new(0),
            progress: Progress::default(),
        });
        let mut workers = JoinSet::new();
        for (worker, connection) in connections.into_iter().enumerate() {
            workers.spawn(run.clone().work(worker, connection, operation.clone()));
        }
        let printing = run.progress.print(&self.env, self.label.unwrap_or_default(), schedule);
        let results = tokio::select! {
            biased;
            results = workers.join_all() => results,
            never = printing, if self.label.is_some() => match never {},
        };
        let elapsed = run.elapsed().max(schedule.duration().unwrap_or_default());
        let mut sum = Measurement { elapsed, ..Measurement::default() };
        results.iter().for_each(|result| sum.merge(result));
        let sent = sum.latencies.count() / operation.repetitions() as u64 + sum.errors;
        sum.unsent = schedule.total().map_or(0, |total| total as u64 - sent);
        sum
    }

    /// A client with this driver's headers and credentials.
    pub(crate) fn connection(&self) -> Connection {
        let mut connection = Connection::new(&self.env);
        connection.headers.clone_from(&self.headers);
        connection.token.clone_from(&self.token);
        connection.roots = self.roots.clone();
        connection.proxies = self.proxies.clone();
        connection
    }

    async fn connect(&self, servers: &[Uri]) -> Connection {
        let mut connection = self.connection();
        for server in servers {
            // The first request reports a failure.
            let _ = self.stop.run_until_cancelled(connection.connect(server)).await;
        }
        connection
    }
}

impl Run {
    fn elapsed(&self) -> Duration {
        self.driver.env.clock.monotonic() - self.start
    }

    async fn work(
        self: Arc<Self>,
        worker: usize,
        mut connection: Connection,
        mut operation: impl Operation,
    ) -> Measurement {
        let mut result = Measurement::default();
        let total = self.schedule.total();
        // Checking a token locks it, so each worker has its own.
        let stop = self.driver.stop.child_token();

        for own in (worker..).step_by(self.driver.connections) {
            // A fixed amount of work is one queue, so that a slow connection delays only its own request.
            let number = if total.is_some() { self.next.fetch_add(1, Relaxed) } else { own };
            if total.is_some_and(|total| number >= total) {
                break;
            }

            let due = self.schedule.due(number);
            let wait = due.map_or(Duration::ZERO, |due| due.saturating_sub(self.elapsed()));
            if !wait.is_zero() {
                stop.run_until_cancelled(self.driver.env.clock.sleep(wait)).await;
            }
            let sent = self.elapsed();
            // On a busy machine, a short run can be over before its first operation starts.
            let is_over = number > 0 && self.schedule.is_over(sent, result.errors);
            if stop.is_cancelled() || is_over {
                break;
            }

            let outcome = operation.run(&mut connection, number).await;
            let received = self.elapsed();
            let latency = received.saturating_sub(due.unwrap_or(sent));
            let Ok(bytes) = outcome else {
                self.progress.record(false);
                result.record(outcome, latency);
                continue;
            };

            for _ in 0..operation.repetitions() {
                self.progress.record(true);
                if due.is_some() {
                    result.service_times.record(received - sent);
                }
                result.record(Ok(bytes), latency);
            }
        }
        result
    }
}
