//! Applications that use TLS and authenticate, with the credentials from a KVUser's Secret.
//!
//! Certificates contain the nodes' host names, which resolve only inside pods. So each node gets a proxy on this
//! machine: it accepts plain HTTP and forwards it over TLS, after it has checked the node's certificate.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DynamicObject, PostParams};
use reqwest::{
    Client,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use serde_json::{Value, json};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Mutex,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    conditions::await_object,
    kvcluster::{Endpoint, FOUNDING, KvCluster, annulus_api},
    namespace::TestNamespace,
    plain_http,
};

/// Timeout for connecting to a node, which may be gone.
const PATIENCE: Duration = Duration::from_secs(2);

/// A user with the credentials from a Secret. Clones share their proxies.
#[derive(Clone)]
pub struct User {
    /// Name of the user.
    pub name: String,
    /// Password of the user.
    pub password: String,
    connector: TlsConnector,
    /// Domain suffix of every node's host name.
    domain: String,
    /// Addresses of the proxies, by node and node address: another node may get the address of one that is gone.
    doors: Arc<Mutex<HashMap<Endpoint, String>>>,
}

impl User {
    /// Reads a Secret, as an application's environment contains it.
    pub async fn read(cluster: &KvCluster, secret: &str) -> Result<Self> {
        let authority = variable(cluster.namespace(), secret, "ANNULUS_CA").await?;
        Self::trusting(cluster, secret, &authority).await
    }

    /// Reads the name and the password from a Secret. The user trusts these authorities, given as PEM.
    pub async fn trusting(cluster: &KvCluster, secret: &str, authority: &str) -> Result<Self> {
        let namespace = cluster.namespace();
        let variable = async |name: &'static str| variable(namespace, secret, name).await;
        let mut believed = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(authority.as_bytes()) {
            believed.add(certificate.context("ANNULUS_CA has certificates")?)?;
        }
        ensure!(!believed.is_empty(), "ANNULUS_CA is empty");
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(believed)
            .with_no_client_auth();
        Ok(Self {
            name: variable("ANNULUS_USER").await?,
            password: variable("ANNULUS_PASSWORD").await?,
            connector: TlsConnector::from(Arc::new(config)),
            domain: format!("{}-peers.{}.svc", cluster.name(), namespace.name),
            doors: Arc::default(),
        })
    }

    /// Returns a user that trusts the same authority but sends another name and password.
    #[must_use]
    pub fn who_says(&self, name: &str, password: &str) -> Self {
        Self {
            name: name.to_owned(),
            password: password.to_owned(),
            ..self.clone()
        }
    }

    /// Returns an HTTP client that sends the credentials with each request.
    pub fn client(&self, patience: Duration) -> Result<Client> {
        let both = STANDARD.encode(format!("{}:{}", self.name, self.password));
        let login = HeaderValue::try_from(format!("Basic {both}"))?;
        let client = plain_http::builder()
            .timeout(patience)
            .default_headers(HeaderMap::from_iter([(AUTHORIZATION, login)]));
        client.build().context("build the HTTP client")
    }

    /// Returns the address of the node's proxy.
    pub async fn through_door(&self, node: &Endpoint) -> Result<Endpoint> {
        let mut doors = self.doors.lock().await;
        let url = if let Some(url) = doors.get(node) {
            url.clone()
        } else {
            let url = self.open(node).await?;
            doors.insert(node.clone(), url.clone());
            url
        };
        Ok(Endpoint {
            pod: node.pod.clone(),
            url,
        })
    }

    /// Starts a proxy, which runs until the scenario ends.
    async fn open(&self, node: &Endpoint) -> Result<String> {
        let address = node.url.trim_start_matches("http://").to_owned();
        let door = TcpListener::bind("127.0.0.1:0").await;
        let door = door.context("listen on loopback")?;
        let url = format!("http://{}", door.local_addr()?);
        let (user, host) = (self.clone(), format!("{}.{}", node.pod, self.domain));
        tokio::spawn(async move {
            while let Ok((mut client, _)) = door.accept().await {
                let (user, host, address) = (user.clone(), host.clone(), address.clone());
                tokio::spawn(async move {
                    // On any failure, the client's connection is closed.
                    if let Ok(Ok(mut node)) = timeout(PATIENCE, user.dial(&address, host)).await {
                        drop(copy_bidirectional(&mut client, &mut node).await);
                    }
                });
            }
        });
        Ok(url)
    }

    /// Connects to `host:port`, and checks that the node's certificate contains the host name.
    async fn dial(&self, address: &str, host: String) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        self.connector.connect(name, stream).await
    }

    /// Fails unless the node presents a certificate for this host name that the user trusts.
    pub async fn believes(&self, node: &Endpoint, host: &str) -> Result<()> {
        let address = node.url.trim_start_matches("http://");
        let connected = timeout(PATIENCE, self.dial(address, host.to_owned())).await;
        connected.context("no answer")??;
        Ok(())
    }
}

/// Creates a KVUser of the cluster, and waits until nodes know it.
pub async fn create(cluster: &KvCluster, name: &str, mut spec: Value) -> Result<()> {
    spec["cluster"] = json!(cluster.name());
    let user = json!({"apiVersion": "annulus.dev/v1alpha1", "kind": "KVUser", "metadata": {"name": name}, "spec": spec});
    let users = annulus_api(cluster.namespace(), "KVUser");
    users
        .create(&PostParams::default(), &serde_json::from_value(user)?)
        .await?;
    let is_ready =
        |user: Option<&DynamicObject>| user.is_some_and(|it| it.data["status"]["ready"] == true);
    await_object(&users, name, "the user is ready", FOUNDING, is_ready).await?;
    Ok(())
}

async fn variable(namespace: &TestNamespace, secret: &str, name: &str) -> Result<String> {
    let found = namespace.api::<Secret>().get_opt(secret).await?;
    let found = found.with_context(|| format!("there is no Secret {secret} yet"))?;
    let value = found.data.and_then(|mut data| data.remove(name));
    let value = value.with_context(|| format!("{secret} has no {name}"))?;
    String::from_utf8(value.0).with_context(|| format!("{name} is UTF-8"))
}
