//! The nodes' connections over turmoil's simulated TCP, with a way to reset them.
//!
//! turmoil can drop, hold and delay segments, but it can't reset an existing connection. So this module registers every
//! accepted or opened connection with its node.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use annulus_node::simulation::{
    Chance, SimulatedAcceptor, SimulatedConnection, SimulatedNetwork, Trace,
};
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

/// Port on which nodes listen for other sites.
pub(crate) const SITES_PORT: u16 = 9606;

/// Listener and connector of one machine. Clones are the same.
#[derive(Clone)]
pub(crate) struct Wires(Arc<Inner>);

struct Inner {
    machine: String,
    trace: Arc<Trace>,
    standing: Mutex<Vec<Weak<Switch>>>,
    /// Whether the process is ending: no data is received or sent any more.
    is_cut_off: AtomicBool,
    /// Bytes that were written in calls to other sites.
    to_sites: Arc<AtomicUsize>,
}

impl std::fmt::Debug for Wires {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Wires({})", self.0.machine)
    }
}

/// Flag that resets a connection.
#[derive(Default)]
struct Switch {
    is_reset: AtomicBool,
    reader: AtomicWaker,
}

impl Wires {
    pub(crate) fn new(machine: &str, trace: Arc<Trace>) -> Self {
        Self(Arc::new(Inner {
            machine: machine.to_owned(),
            trace,
            standing: Mutex::default(),
            is_cut_off: AtomicBool::new(false),
            to_sites: Arc::default(),
        }))
    }

    /// Returns how many bytes the machine has written in calls to other sites.
    pub(crate) fn sent_to_sites(&self) -> usize {
        self.0.to_sites.load(Ordering::Relaxed)
    }

    /// Resets each connection with a probability of `per_mille` in 1000. Returns how many connections were reset.
    pub(crate) fn reset(&self, chance: &Chance, per_mille: u64) -> usize {
        let mut standing = self.0.standing.lock();
        standing.retain(|switch| switch.strong_count() > 0);
        let mut count = 0;
        for switch in standing.iter().filter_map(Weak::upgrade) {
            if chance.hits(per_mille) {
                switch.is_reset.store(true, Ordering::Relaxed);
                switch.reader.wake();
                count += 1;
            }
        }
        count
    }

    /// Closes the process's connections one after the other. If the runtime were dropped instead, they would be closed
    /// in an order that depends on the rest of the test process.
    pub(crate) fn cut_off(&self) {
        self.0.is_cut_off.store(true, Ordering::Relaxed);
        self.reset(&Chance::new(0, "all of them"), 1000);
    }

    /// Prepares for a new process.
    pub(crate) fn begin(&self) {
        self.0.is_cut_off.store(false, Ordering::Relaxed);
    }

    fn check(&self) -> io::Result<()> {
        if self.0.is_cut_off.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::NetworkDown.into());
        }
        Ok(())
    }

    fn wire(&self, stream: TcpStream, how: &str) -> Box<dyn SimulatedConnection> {
        if let (Ok(local), Ok(remote)) = (stream.local_addr(), stream.peer_addr()) {
            let machine = &self.0.machine;
            let trace = &self.0.trace;
            trace.note(format_args!("{machine} {how} {local} {remote}"));
        }
        let switch = Arc::new(Switch::default());
        self.0.standing.lock().push(Arc::downgrade(&switch));
        let is_to_site = stream.peer_addr().is_ok_and(|to| to.port() == SITES_PORT);
        let sent = is_to_site.then(|| self.0.to_sites.clone());
        Box::new(Wire {
            stream,
            switch,
            sent,
        })
    }
}

impl SimulatedNetwork for Wires {
    fn listen(
        &self,
        address: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Box<dyn SimulatedAcceptor>>> {
        let wires = self.clone();
        Box::pin(async move {
            // Without certificates, a node listens for other sites only on loopback.
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?;
            let acceptor: Box<dyn SimulatedAcceptor> = Box::new(Acceptor { listener, wires });
            Ok(acceptor)
        })
    }

    fn connect(
        &self,
        address: String,
    ) -> BoxFuture<'static, io::Result<Box<dyn SimulatedConnection>>> {
        let wires = self.clone();
        Box::pin(async move {
            wires.check()?;
            let stream = TcpStream::connect(address).await?;
            Ok(wires.wire(stream, "connects"))
        })
    }
}

struct Acceptor {
    listener: TcpListener,
    wires: Wires,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Acceptor({:?})", self.wires)
    }
}

impl SimulatedAcceptor for Acceptor {
    fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn SimulatedConnection>>> {
        Box::pin(async move {
            let (stream, _) = self.listener.accept().await?;
            self.wires.check()?;
            Ok(self.wires.wire(stream, "accepts"))
        })
    }
}

struct Wire {
    stream: TcpStream,
    switch: Arc<Switch>,
    /// Where written bytes are counted, if they are.
    sent: Option<Arc<AtomicUsize>>,
}

impl Wire {
    fn check(&self) -> io::Result<()> {
        if self.switch.is_reset.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }
}

impl SimulatedConnection for Wire {
    fn poll_peek(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.switch.reader.register(context.waker());
        self.check()?;
        self.stream.poll_peek(context, buffer)
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.switch.reader.register(context.waker());
        self.check()?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if let (Poll::Ready(Ok(written)), Some(sent)) = (&written, &self.sent) {
            sent.fetch_add(*written, Ordering::Relaxed);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
