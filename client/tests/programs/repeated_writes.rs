//! A client repeats a write with its id and without its age, after others have written and deleted the key.

use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::{PutRequest, RequestId};
use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::dev_process::DevRing;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_value_stays_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let http = reqwest::Client::builder().tls_certs_only([]);
    let http = http.build().unwrap();
    let request = |method, key: &str| {
        let port = ring.base_port + 101;
        http.request(method, format!("http://127.0.0.1:{port}/v1/data/{key}"))
    };
    let put = |key, value: &str| request(Method::PUT, key).json(&json!({"value": value}));
    let status = async |request: reqwest::RequestBuilder| request.send().await.unwrap().status();
    let replace_and_delete = async |key| {
        for _ in 0..9 {
            assert!(status(put(key, "newer")).await.is_success());
        }
        assert!(status(request(Method::DELETE, key)).await.is_success());
    };

    let grpc = KeyValueClient::connect(format!("http://{}", ring.endpoint(2)));
    let (mut grpc, client, sequence) = (grpc.await.unwrap(), 7, 1);
    let first = PutRequest {
        keyspace: "data".into(),
        key: "grpc".into(),
        value: "\"first\"".into(),
        request_id: Some(RequestId { client, sequence }),
        ..PutRequest::default()
    };
    grpc.put(first.clone()).await.unwrap();
    replace_and_delete("grpc").await;
    let repeated = grpc.put(first).await;
    assert_eq!(
        status(request(Method::GET, "grpc")).await,
        StatusCode::NOT_FOUND
    );
    assert!(repeated.unwrap_err().message().contains("first try"));

    let first = || put("http", "first").header("Idempotency-Key", "8e03978e");
    let answer = async || first().send().await.unwrap().text().await.unwrap();
    assert_eq!(
        answer().await,
        answer().await,
        "a repeat gets the first answer"
    );
    replace_and_delete("http").await;
    assert_eq!(status(first()).await, StatusCode::CONFLICT);
    assert_eq!(
        status(request(Method::GET, "http")).await,
        StatusCode::NOT_FOUND
    );
    let empty = put("http", "first").header("Idempotency-Key", "");
    assert_eq!(status(empty).await, StatusCode::BAD_REQUEST);
}
