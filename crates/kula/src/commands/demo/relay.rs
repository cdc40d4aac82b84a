//! The network of the demo: each node advertises a relay in this process, so links can be cut without privileges.
//!
//! A cut stops all bytes between two nodes and closes nothing, like a pulled cable. Clients still reach both sides.

use super::limits::{HELLO_MAX, NODES_MAX, RELAYED_MAX, SEND_EVERY};
use crate::{client::Failure, cluster, commands::top::terminal::background};
use anyhow::{Context, anyhow};
use futures::{StreamExt, future::join_all, stream};
use kula_node::config::ListenSection;
use kula_wire::{
    limits::{FRAME_HEADER_BYTES, HANDSHAKE_FRAME_BYTES_MAX},
    verbs::link::Hello,
};
use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::pin,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// Names of the nodes that are cut off from all others.
type CutOff = BTreeSet<String>;

pub struct Network {
    /// Node `i` listens on base + `i`.
    pub base: Ipv4Addr,
    cut_off: watch::Sender<CutOff>,
}

struct Relay {
    listener: TcpListener,
    target: SocketAddr,
    /// Name of the node, at its peer port; None at a port for clients.
    peer: Option<String>,
}

/// The address of a node's relay: 100 above its own.
pub fn relay_of(node: IpAddr) -> IpAddr {
    match node {
        IpAddr::V4(node) => Ipv4Addr::from_bits(node.to_bits() + 100).into(),
        IpAddr::V6(_) => node,
    }
}

impl Network {
    /// Takes the first free network of 127.64.0.0 to 127.64.255.0. The open relays keep other demos out of it.
    pub fn open() -> Result<Network, Failure> {
        let runtime = super::runtime()?;
        for base in (0..=u8::MAX).map(|third| Ipv4Addr::new(127, 64, third, 0)) {
            let relays = match runtime.block_on(listen(base)) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
                relays => relays.context("cannot listen on loopback")?,
            };
            let (cut_off, cuts) = watch::channel(CutOff::new());
            background("relays", move || {
                drop(runtime.block_on(join_all(relays.iter().map(|relay| relay.serve(&cuts)))))
            })?;
            return Ok(Network { base, cut_off });
        }
        Err(anyhow!("another program holds port 7000, 7080 or 9042 on every address (K0603); ss -ltnp names it").into())
    }

    pub fn cut_off(&self, node: &str) {
        self.cut_off.send_modify(|nodes| _ = nodes.insert(node.into()));
    }

    pub fn heal(&self) {
        self.cut_off.send_modify(CutOff::clear);
    }
}

/// Clients that learn the ring use the advertised addresses too, so all three ports have relays.
async fn listen(base: Ipv4Addr) -> io::Result<Vec<Relay>> {
    let (ports, mut relays) = (ListenSection::default(), Vec::new());
    for number in 1..=u32::from(NODES_MAX) {
        for port in [ports.peer, ports.http, ports.cql] {
            let target = SocketAddr::from((Ipv4Addr::from_bits(base.to_bits() + number), port));
            let listener = TcpListener::bind((relay_of(target.ip()), port)).await?;
            if cluster::is_taken(target) {
                return Err(ErrorKind::AddrInUse.into());
            }
            relays.push(Relay { listener, target, peer: (port == ports.peer).then(|| format!("n{number}")) });
        }
    }
    Ok(relays)
}

impl Relay {
    async fn serve(&self, cuts: &watch::Receiver<CutOff>) {
        let relay = async |accepted| match accepted {
            // Both ends notice a broken connection by themselves.
            Ok((caller, _)) => drop(self.pass(caller, cuts.clone()).await),
            Err(_) => tokio::time::sleep(SEND_EVERY).await,
        };
        stream::poll_fn(|cx| self.listener.poll_accept(cx).map(Some)).for_each_concurrent(RELAYED_MAX, relay).await;
    }

    async fn pass(&self, mut caller: TcpStream, mut cuts: watch::Receiver<CutOff>) -> anyhow::Result<()> {
        let (mut ends, mut first) = (CutOff::new(), Vec::new());
        if let Some(peer) = &self.peer {
            ends.extend([peer.clone(), tokio::time::timeout(HELLO_MAX, read_hello(&mut caller, &mut first)).await??]);
        }
        // A new connection waits for the healing, unless its caller gives up first.
        tokio::select! {
            biased;
            healed = cuts.wait_for(|cut| cut.is_disjoint(&ends)) => drop(healed?),
            _ = caller.read_u8(), if self.peer.is_some() => return Ok(()),
        }
        let mut target = TcpStream::connect(self.target).await?;
        caller.set_nodelay(true)?;
        target.set_nodelay(true)?;
        target.write_all(&first).await?;
        let mut copying = pin!(copy_bidirectional(&mut caller, &mut target));
        loop {
            let is_whole = cuts.borrow_and_update().is_disjoint(&ends);
            tokio::select! {
                _ = &mut copying, if is_whole => return Ok(()),
                changed = cuts.changed() => changed?,
            }
        }
    }
}

/// Reads the first frame into `bytes` and returns its sender's name. On loopback the source address does not tell it.
async fn read_hello(caller: &mut TcpStream, bytes: &mut Vec<u8>) -> anyhow::Result<String> {
    let length = caller.read_u32_le().await?;
    bytes.extend(length.to_le_bytes());
    caller.take(u64::from(length).min(HANDSHAKE_FRAME_BYTES_MAX as u64)).read_to_end(bytes).await?;
    let body = bytes.get(size_of::<u32>() + FRAME_HEADER_BYTES..).unwrap_or_default();
    Ok(kula_wire::decode::<Hello>(body)?.introduction.name)
}
