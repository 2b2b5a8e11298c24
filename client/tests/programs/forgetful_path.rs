//! A way to a node that can lose its connections without telling either side, as a load balancer does when the machine
//! behind it dies.

use std::future::pending;
use std::sync::Arc;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

pub(crate) struct ForgetfulPath {
    pub(crate) address: String,
    forgets: Arc<Notify>,
}

impl ForgetfulPath {
    /// Starts a way to the node at this address, which lasts as long as the runtime.
    pub(crate) async fn to(node: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let forgets = Arc::new(Notify::new());
        let forgotten = forgets.clone();
        tokio::spawn(async move {
            loop {
                let (near, _) = listener.accept().await.unwrap();
                let far = TcpStream::connect(&node).await.unwrap();
                tokio::spawn(carry(near, far, forgotten.clone()));
            }
        });
        Self { address, forgets }
    }

    /// Lets nothing pass any more on the present connections. New ones work.
    pub(crate) fn forget(&self) {
        self.forgets.notify_waiters();
    }

    /// Lets nothing pass on the first connection, which is yet to be made.
    #[allow(dead_code, reason = "not all tests that share this module need it")]
    pub(crate) fn forget_next(&self) {
        self.forgets.notify_one();
    }
}

async fn carry(mut near: TcpStream, mut far: TcpStream, forgotten: Arc<Notify>) {
    tokio::select! {
        biased;
        () = forgotten.notified() => pending::<()>().await,
        _ = copy_bidirectional(&mut near, &mut far) => {}
    }
}
