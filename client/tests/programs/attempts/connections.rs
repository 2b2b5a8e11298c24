//! Connections that can't be made, and encrypted ones.

use std::time::Duration;

use annulus_client::{Client, ClientOptions, Routing, Tls, TypesOptions};
use annulus_tls::{Acceptor, Authority, Identity, Lifetime, Subject};
use futures::future::join_all;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{key, put};
use annulus_test_support::scripted_node::Node;

const ALWAYS: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

/// Starts a TLS proxy for a node that accepts plain connections. Returns its address, and its authority as PEM.
async fn encrypt(node: String) -> (String, String) {
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let subject = Subject {
        identity: Identity::parse("annulus://c/node/n").unwrap(),
        hosts: vec!["127.0.0.1".to_owned()],
    };
    let shown = authority.issue(&subject, ALWAYS).unwrap();
    let acceptor = Acceptor::showing(shown.certificate.as_bytes(), shown.key.as_bytes()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok((mut stream, _)) = acceptor.accept(stream).await {
                let mut plain = TcpStream::connect(&node).await.unwrap();
                tokio::spawn(async move { copy_bidirectional(&mut stream, &mut plain).await });
            }
        }
    });
    (address, kept.certificate)
}

/// Sends more changes that can't be repeated than there is time to connect for, one by one, to the first endpoint.
async fn add_at_once(endpoints: [&str; 2], tls: Option<Tls>) {
    let options = ClientOptions {
        routing: Routing::Endpoint,
        tls,
        ..ClientOptions::default()
    };
    let client = Client::connect(endpoints, options).await.unwrap();
    let (types, key) = (client.types(TypesOptions::default()), key());
    for added in join_all((0..40).map(|_| types.add(&key, 7))).await {
        assert_eq!(added.unwrap(), 7);
    }
}

#[tokio::test]
async fn all_that_wait_for_a_connection_to_a_lost_machine_go_to_the_next_node() {
    // A listener whose queue is full drops what comes, as a lost machine does.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let lost = socket.listen(0).unwrap();
    let address = lost.local_addr().unwrap().to_string();
    let _fills_the_queue = TcpStream::connect(&address).await.unwrap();
    let other = Node::start([]).await;
    add_at_once([&address, &other.address], None).await;
}

#[tokio::test]
async fn all_that_wait_for_a_handshake_with_a_paused_node_go_to_the_next_one() {
    let paused = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = paused.local_addr().unwrap().to_string();
    let running = Node::start([]).await;
    let (other, authority) = encrypt(running.address.clone()).await;
    let tls = Tls::trusting(authority.as_bytes()).unwrap();
    add_at_once([&address, &other], Some(tls)).await;
}

#[tokio::test]
async fn requests_are_encrypted_where_somebody_is_to_be_believed() {
    let running = Node::start([]).await;
    let (address, authority) = encrypt(running.address.clone()).await;
    let believing = async |authorities: &str| {
        let options = ClientOptions {
            routing: Routing::Endpoint,
            tls: Some(Tls::trusting(authorities.as_bytes()).unwrap()),
            ..ClientOptions::default()
        };
        Client::connect([&address], options).await.unwrap()
    };
    put(&believing(&authority).await).await.unwrap();

    let (_, other) = Authority::make("other", ALWAYS).unwrap();
    let error = put(&believing(&other.certificate).await).await.unwrap_err();
    assert!(
        !error.reached && error.message.contains("certificate"),
        "{error}"
    );
    assert_eq!(running.node.puts.lock().len(), 1);
}
