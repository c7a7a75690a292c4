//! Name servers whose answers differ between machines.

use super::{Cluster, machine};
use headwater_node_env::{BoxFuture, Connection, Listener, Net};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

/// What a lookup gives.
#[derive(Clone, Copy, Debug)]
pub enum Answer {
    /// The address of this machine.
    Machine(&'static str),
    Failure,
    Silence,
}

/// By the asking machine and the name. Any other name is that of a machine.
pub type Answers = Arc<Mutex<BTreeMap<(String, String), Answer>>>;

pub struct WithDns {
    pub net: Arc<dyn Net>,
    pub machine: String,
    pub answers: Answers,
}

impl WithDns {
    async fn machine_of<'a>(&self, name: &'a str) -> io::Result<&'a str> {
        let answer = self.answers.lock().unwrap().get(&(self.machine.clone(), name.to_owned())).copied();
        match answer {
            None => Ok(name),
            Some(Answer::Machine(machine)) => Ok(machine),
            Some(Answer::Failure) => Err(io::Error::other(format!("cannot resolve {name}: server failure"))),
            Some(Answer::Silence) => {
                tokio::time::sleep(std::time::Duration::from_secs(10)).await;
                Err(io::Error::other(format!("cannot resolve {name}: timed out")))
            }
        }
    }
}

impl Net for WithDns {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.net.bind(address)
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        let Some((name, port)) = authority.rsplit_once(':') else { return self.net.connect(authority) };
        Box::pin(async move { self.net.connect(&format!("{}:{port}", self.machine_of(name).await?)).await })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move { self.net.resolve(self.machine_of(host).await?).await })
    }
}

impl Cluster {
    /// Sets what one node finds for the name of another. `None` is the correct answer.
    pub fn set_dns(&self, asking: u64, about: u64, answer: Option<Answer>) {
        let (key, mut answers) = ((machine(asking), machine(about)), self.dns.lock().unwrap());
        match answer {
            Some(answer) => answers.insert(key, answer),
            None => answers.remove(&key),
        };
    }
}
