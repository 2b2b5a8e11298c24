//! A slow link to another site, which can be cut: a proxy on this machine that delays every byte.
//!
//! The proxy works on any kernel and needs no rights. While the link is cut, bytes wait and connections hang, as they do
//! when packets get lost.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream, UdpSocket,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// Most bytes that are read at a time, and most such pieces that are on their way in one direction of a connection.
const PIECE_BYTES: usize = 64 << 10;
const MOST_PIECES: usize = 64;

/// The way to one site. It ends when this is dropped.
pub struct LongWay {
    /// Address at which pods reach the site over this way.
    pub address: SocketAddr,
    listener: Arc<TcpListener>,
    is_cut: watch::Sender<bool>,
    carried: Arc<AtomicUsize>,
    tasks: JoinSet<()>,
}

impl LongWay {
    /// Listens on the address by which this machine reaches `pod`, so that pods reach it in turn.
    pub async fn beside(pod: SocketAddr) -> Result<Self> {
        let probe = UdpSocket::bind("0.0.0.0:0").await?;
        probe.connect(pod).await.context("find the way to pods")?;
        let listener = TcpListener::bind((probe.local_addr()?.ip(), 0)).await?;
        Ok(Self {
            address: listener.local_addr()?,
            listener: Arc::new(listener),
            is_cut: watch::Sender::new(false),
            carried: Arc::default(),
            tasks: JoinSet::new(),
        })
    }

    /// Begins to forward connections. Each byte takes `delay`, in both directions.
    pub fn lead_to(&mut self, site: SocketAddr, delay: Duration) {
        let listener = self.listener.clone();
        let way = Way {
            delay,
            is_cut: self.is_cut.subscribe(),
            carried: self.carried.clone(),
        };
        self.tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((caller, _)) = listener.accept().await {
                connections.spawn(forward(caller, site, way.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
    }

    /// Cuts the way, or repairs it.
    pub fn set_cut(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }

    /// Returns how many bytes the way has carried, in both directions.
    pub fn carried(&self) -> usize {
        self.carried.load(Ordering::Relaxed)
    }
}

/// What the connections over a way share.
#[derive(Clone)]
struct Way {
    delay: Duration,
    is_cut: watch::Receiver<bool>,
    carried: Arc<AtomicUsize>,
}

async fn forward(caller: TcpStream, site: SocketAddr, mut way: Way) -> io::Result<()> {
    until_whole(&mut way.is_cut).await?;
    let site = TcpStream::connect(site).await?;
    caller.set_nodelay(true)?;
    site.set_nodelay(true)?;
    let ((from_caller, to_caller), (from_site, to_site)) = (caller.into_split(), site.into_split());
    let there = carry(from_caller, to_site, way.clone());
    tokio::try_join!(there, carry(from_site, to_caller, way)).map(drop)
}

/// Carries the bytes of one direction, until their end.
async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut way: Way) -> io::Result<()> {
    let delay = way.delay;
    let (sent, mut on_their_way) = mpsc::channel(MOST_PIECES);
    let reading = async move {
        let mut piece = vec![0; PIECE_BYTES];
        while let bytes @ 1.. = from.read(&mut piece).await? {
            let due = (Instant::now() + delay, piece[..bytes].to_vec());
            sent.send(due).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let writing = async move {
        while let Some((due, piece)) = on_their_way.recv().await {
            sleep_until(due).await;
            until_whole(&mut way.is_cut).await?;
            to.write_all(&piece).await?;
            way.carried.fetch_add(piece.len(), Ordering::Relaxed);
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(drop)
}

async fn until_whole(is_cut: &mut watch::Receiver<bool>) -> io::Result<()> {
    let whole = is_cut.wait_for(|is_cut| !is_cut).await;
    whole.map(drop).map_err(io::Error::other)
}
