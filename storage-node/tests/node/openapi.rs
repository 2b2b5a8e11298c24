//! Compares the HTTP API with `docs/api/openapi.yaml`: every documented answer is given in the documented form, and the
//! server accepts no undocumented parameter or field.

use std::collections::BTreeSet;

use annulus_node::config::EngineKind;
use serde_json::{Value, json};

use crate::cluster::Cluster;

const DOCUMENT: &str = include_str!("../../../docs/api/openapi.yaml");
const OCTETS: &str = "application/octet-stream";

struct Document(Value);

impl Document {
    fn read() -> Self {
        Self(serde_saphyr::from_str(DOCUMENT).unwrap())
    }

    /// Follows a `$ref`.
    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value["$ref"].as_str() {
            Some(path) => self.0.pointer(&path[1..]).expect(path),
            None => value,
        }
    }

    /// Returns method, path and status of every documented answer.
    fn answers(&self) -> BTreeSet<(String, String, String)> {
        let mut all = BTreeSet::new();
        for (path, operations) in self.0["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let method = method.to_uppercase();
                for status in operation["responses"].as_object().unwrap().keys() {
                    all.insert((method.clone(), path.clone(), status.clone()));
                }
            }
        }
        all
    }

    fn operation(&self, method: &str, path: &str) -> &Value {
        &self.0["paths"][path][method.to_lowercase()]
    }

    fn query_parameters(&self, method: &str, path: &str) -> BTreeSet<String> {
        let parameters = self.operation(method, path)["parameters"].as_array();
        let resolved = parameters.unwrap().iter().map(|one| self.resolve(one));
        let in_query = resolved.filter(|parameter| parameter["in"] == "query");
        in_query
            .map(|parameter| parameter["name"].as_str().unwrap().to_owned())
            .collect()
    }

    fn body_fields(&self, method: &str, path: &str) -> BTreeSet<String> {
        let body = self.resolve(&self.operation(method, path)["requestBody"]);
        let schema = self.resolve(&body["content"]["application/json"]["schema"]);
        let fields = schema["properties"].as_object();
        fields.map_or_default(|all| all.keys().cloned().collect())
    }

    /// Checks a value against a schema: it must have all required fields and no unknown ones.
    fn check(&self, schema: &Value, value: &Value, at: &str) {
        let schema = self.resolve(schema);
        let is_of_type = match schema["type"].as_str() {
            Some("object") => value.is_object(),
            Some("array") => value.is_array(),
            Some("string") => value.is_string(),
            Some("integer") => value.is_i64() || value.is_u64(),
            Some("boolean") => value.is_boolean(),
            _ => true,
        };
        assert!(is_of_type, "{at}: {value} is no {}", schema["type"]);
        for item in value.as_array().into_iter().flatten() {
            self.check(&schema["items"], item, at);
        }
        let others = &schema["additionalProperties"];
        if let (Some(fields), true) = (value.as_object(), others.is_object()) {
            for (name, field) in fields {
                self.check(others, field, &format!("{at}.{name}"));
            }
        }
        let (Some(fields), Some(properties)) =
            (value.as_object(), schema["properties"].as_object())
        else {
            return;
        };
        for (name, field) in fields {
            let property = properties.get(name);
            let property = property.unwrap_or_else(|| panic!("{at}: {name} is not documented"));
            self.check(property, field, &format!("{at}.{name}"));
        }
        for name in schema["required"].as_array().into_iter().flatten() {
            assert!(
                fields.contains_key(name.as_str().unwrap()),
                "{at}: no {name}"
            );
        }
    }
}

/// A request with the documented answer that it must get.
struct Case {
    method: &'static str,
    path: &'static str,
    suffix: &'static str,
    headers: &'static [(&'static str, &'static str)],
    body: String,
    status: &'static str,
    /// Name of the keyspace in a path about keyspaces themselves.
    keyspace: &'static str,
}

const fn case(method: &'static str, path: &'static str, status: &'static str) -> Case {
    Case {
        method,
        path,
        suffix: "",
        headers: &[],
        body: String::new(),
        status,
        keyspace: "orders",
    }
}

/// Returns the requests for each path in order: one key goes through all documented answers.
fn cases(kv: &'static str, data: &'static str) -> Vec<Case> {
    let small = |value: Value| json!({"value": value}).to_string();
    let long = small("A".repeat(2 << 20).into());
    let gzip = &[("content-encoding", "gzip")];
    let mut all = vec![
        case("GET", kv, "404"),
        case("DELETE", kv, "404"),
        Case {
            body: small("eA==".into()),
            ..case("PUT", kv, "201")
        },
        Case {
            headers: &[("content-type", OCTETS)],
            body: "y".into(),
            ..case("PUT", kv, "201")
        },
        case("GET", kv, "200"),
        Case {
            headers: &[("accept", OCTETS)],
            ..case("GET", kv, "409")
        },
        Case {
            body: small("no base64".into()),
            ..case("PUT", kv, "400")
        },
        Case {
            body: long.clone(),
            ..case("PUT", kv, "413")
        },
        Case {
            headers: gzip,
            body: small("eA==".into()),
            ..case("PUT", kv, "415")
        },
        Case {
            body: json!({"context": 1}).to_string(),
            ..case("DELETE", kv, "400")
        },
        case("DELETE", kv, "200"),
        case("GET", data, "404"),
        Case {
            body: json!({"value": 1, "ttl": 60}).to_string(),
            ..case("PUT", data, "200")
        },
        case("GET", data, "200"),
        Case {
            body: "{}".into(),
            ..case("PUT", data, "400")
        },
        Case {
            body: long,
            ..case("PUT", data, "413")
        },
        Case {
            headers: gzip,
            body: small(1.into()),
            ..case("PUT", data, "415")
        },
        Case {
            body: json!({"context": 1}).to_string(),
            ..case("DELETE", data, "400")
        },
        case("DELETE", data, "204"),
    ];
    for path in [kv, data] {
        all.push(Case {
            suffix: "?r=most",
            ..case("GET", path, "400")
        });
        for method in ["GET", "PUT", "DELETE"] {
            let body = if method == "PUT" {
                small("eA==".into())
            } else {
                String::new()
            };
            all.push(Case {
                suffix: "?r=all&w=all",
                body,
                ..case(method, path, "default")
            });
        }
    }
    // A key accepts 64 concurrent writes; the last one takes the place of the delete.
    let blind = || Case {
        body: small("eA==".into()),
        ..case("PUT", kv, "201")
    };
    all.extend((0..64).map(|_| blind()));
    all.push(Case {
        status: "409",
        ..blind()
    });
    all
}

/// Returns the requests for typed values.
fn typed_cases(path: &'static str) -> Vec<Case> {
    let change = |body: Value, status| Case {
        body: body.to_string(),
        ..case("POST", path, status)
    };
    let add = || json!({"counter": {"add": 1}, "ttl": 60});
    let mut all = vec![
        case("GET", path, "404"),
        change(add(), "200"),
        case("GET", path, "200"),
        change(json!({"set": {"add": ["a"]}}), "409"),
        change(json!({}), "400"),
        change(json!({"string": {"set": "A".repeat(2 << 20)}}), "413"),
        Case {
            headers: &[("content-encoding", "gzip")],
            ..change(add(), "415")
        },
        case("DELETE", path, "204"),
        change(json!({"map": {"set": {"f": "v"}, "add": {"n": 1}}}), "200"),
        case("GET", path, "200"),
        case("DELETE", path, "204"),
    ];
    for method in ["GET", "DELETE"] {
        all.push(Case {
            suffix: "?r=most",
            ..case(method, path, "400")
        });
    }
    for method in ["GET", "POST", "DELETE"] {
        let body = if method == "POST" {
            add().to_string()
        } else {
            String::new()
        };
        all.push(Case {
            suffix: "?r=all&w=all",
            body,
            ..case(method, path, "default")
        });
    }
    all
}

async fn send(ring: &Cluster, case: &Case) -> (u16, Option<Value>) {
    // The names of the keyspaces `kv`, `data` and `types` are also the names of their schemas.
    let keyspace = match case.path.split('/').nth(4) {
        Some("keys") => "kv",
        Some(form) => form,
        None => case.keyspace,
    };
    let key = case.path.split('/').nth(4).map_or("short", |_| "long");
    let path = case
        .path
        .replace("{keyspace}", keyspace)
        .replace("{key}", key);
    let url = format!("http://{}{path}{}", ring.addresses(0).http, case.suffix);
    let mut request = ring.http.request(case.method.parse().unwrap(), url);
    for (name, value) in case.headers {
        request = request.header(*name, *value);
    }
    let mut answer = request.body(case.body.clone()).send().await.unwrap();
    let status = answer.status().as_u16();
    let body = if case.path == EVENTS && status == 200 {
        // This answer is an endless stream, so only its beginning is read.
        answer.chunk().await.unwrap().unwrap()
    } else {
        answer.bytes().await.unwrap()
    };
    (status, serde_json::from_slice(&body).ok())
}

const PATHS: [(&str, &str); 2] = [
    ("/kv/{key}", "/v1/data/{key}"),
    (
        "/v1/keyspaces/{keyspace}/kv/{key}",
        "/v1/keyspaces/{keyspace}/data/{key}",
    ),
];

const TYPED: [&str; 2] = ["/v1/types/{key}", "/v1/keyspaces/{keyspace}/types/{key}"];

const KEYS: &str = "/v1/keyspaces/{keyspace}/keys";
const EVENTS: &str = "/v1/cluster/events";
const RING: &str = "/v1/ring";
const HOT_KEYS: &str = "/v1/hot-keys";
const COPIES: &str = "/v1/copies";
const FIGURES: &str = "/v1/figures";

fn listings() -> [Case; 3] {
    [
        case("GET", KEYS, "200"),
        Case {
            suffix: "?limit=none",
            ..case("GET", KEYS, "400")
        },
        Case {
            suffix: "?r=all",
            ..case("GET", KEYS, "default")
        },
    ]
}

/// Returns the requests for information about the cluster.
fn known() -> Vec<Case> {
    let about_a_key = |path| Case {
        suffix: "?keyspace=kv&key=short",
        ..case("GET", path, "200")
    };
    let mut all = vec![about_a_key(RING), about_a_key(COPIES)];
    all.push(case("GET", COPIES, "400"));
    for path in ["/v1/cluster", EVENTS, RING, HOT_KEYS, FIGURES] {
        all.push(case("GET", path, "200"));
        all.push(Case {
            suffix: "?unknown=1",
            ..case("GET", path, "400")
        });
    }
    for path in ["/v1/cluster", RING] {
        all.push(Case {
            headers: &[("if-none-match", "*")],
            ..case("GET", path, "304")
        });
    }
    all
}

const KEYSPACES: &str = "/v1/keyspaces";
const KEYSPACE: &str = "/v1/keyspaces/{keyspace}";

/// Returns the requests that create, change and delete a keyspace.
fn keyspaces() -> Vec<Case> {
    let with = |body: &str, case| Case {
        body: body.to_owned(),
        ..case
    };
    let mut all = vec![
        case("GET", KEYSPACES, "200"),
        case("GET", KEYSPACE, "404"),
        with("{}", case("PATCH", KEYSPACE, "404")),
        case("DELETE", KEYSPACE, "404"),
        with(r#"{"default_ttl": 5}"#, case("PUT", KEYSPACE, "201")),
        with(r#"{"default_ttl": 6}"#, case("PUT", KEYSPACE, "409")),
        case("GET", KEYSPACE, "200"),
        with(r#"{"default_ttl": 6}"#, case("PATCH", KEYSPACE, "200")),
        case("DELETE", KEYSPACE, "204"),
        with("{}", case("PUT", KEYSPACE, "201")),
        // These fail because too few nodes are running.
        with(r#"{"default_ttl": 7}"#, case("PATCH", KEYSPACE, "default")),
        case("DELETE", KEYSPACE, "default"),
        Case {
            keyspace: "others",
            ..with("{}", case("PUT", KEYSPACE, "default"))
        },
        Case {
            keyspace: "others",
            ..case("GET", KEYSPACE, "default")
        },
        Case {
            suffix: "?r=most",
            ..case("GET", KEYSPACES, "400")
        },
    ];
    all.extend(["GET", "PUT", "PATCH", "DELETE"].map(|method| Case {
        suffix: "?r=most",
        ..case(method, KEYSPACE, "400")
    }));
    all
}

impl Document {
    /// Sends a request and compares its answer with the documentation.
    async fn examine(&self, ring: &Cluster, case: &Case) {
        let at = format!(
            "{} {}{} {:?}",
            case.method, case.path, case.suffix, case.headers
        );
        let (status, body) = send(ring, case).await;
        let expected = match case.status {
            "default" => "503",
            status => status,
        };
        assert_eq!(status.to_string(), expected, "{at}: {body:?}");
        let responses = &self.operation(case.method, case.path)["responses"];
        let response = self.resolve(&responses[case.status]);
        let schema = &response["content"]["application/json"]["schema"];
        assert_eq!(schema.is_null(), body.is_none(), "{at}: {body:?}");
        self.check(schema, &body.unwrap_or_default(), &at);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_documented_answer_is_given_in_its_form() {
    let (mut ring, document) = (
        Cluster::start(3, EngineKind::Memory).await,
        Document::read(),
    );
    let cases = PATHS.into_iter().flat_map(|(kv, data)| cases(kv, data));
    let cases = cases.chain(TYPED.into_iter().flat_map(typed_cases));
    let cases = cases.chain(listings()).chain(keyspaces()).chain(known());
    let (usual, failing): (Vec<_>, Vec<_>) = cases.partition(|case| case.status != "default");
    for case in &usual {
        document.examine(&ring, case).await;
    }
    ring.stop(1).await;
    ring.stop(2).await;
    for case in &failing {
        document.examine(&ring, case).await;
    }
    let given = usual.iter().chain(&failing);
    let given: BTreeSet<_> = given
        .map(|case| (case.method.into(), case.path.into(), case.status.into()))
        .collect();
    assert_eq!(given, document.answers());
}

/// When it gets an unknown parameter or field, the server lists those that it knows.
#[tokio::test(flavor = "multi_thread")]
async fn every_parameter_and_field_is_documented() {
    let (ring, document) = (
        Cluster::start(1, EngineKind::Memory).await,
        Document::read(),
    );
    let message = async |case: Case| {
        let (status, body) = send(&ring, &case).await;
        assert_eq!(status, 400);
        body.unwrap()["error"]["message"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let about_keys = || PATHS.into_iter().flat_map(|(kv, data)| [kv, data]);
    let all = about_keys().flat_map(|path| ["GET", "PUT", "DELETE"].map(|method| (method, path)));
    let typed = TYPED.into_iter();
    let typed = typed.flat_map(|path| ["GET", "POST", "DELETE"].map(|method| (method, path)));
    let about_keyspaces = ["GET", "PUT", "PATCH", "DELETE"].map(|method| (method, KEYSPACE));
    let others = [
        ("GET", KEYS),
        ("GET", KEYSPACES),
        ("GET", "/v1/cluster"),
        ("GET", EVENTS),
        ("GET", RING),
        ("GET", HOT_KEYS),
        ("GET", FIGURES),
        ("GET", COPIES),
    ];
    let all = all.chain(typed).chain(others).chain(about_keyspaces);
    for (method, path) in all {
        let unknown = Case {
            suffix: "?unknown=1",
            ..case(method, path, "400")
        };
        let said = message(unknown).await;
        let (_, known) = said.split_once("there are ").expect("it lists them");
        let known = known.replace(" and ", ", ");
        let known: BTreeSet<_> = known.split(", ").map(str::to_owned).collect();
        assert_eq!(
            known,
            document.query_parameters(method, path),
            "{method} {path}"
        );
    }
    let all = about_keys().flat_map(|path| ["PUT", "DELETE"].map(|method| (method, path)));
    let all = all.chain(TYPED.map(|path| ("POST", path)));
    for (method, path) in all.chain([("PUT", KEYSPACE), ("PATCH", KEYSPACE)]) {
        let body = r#"{"unknown": 1}"#.to_owned();
        let said = message(Case {
            body,
            ..case(method, path, "400")
        })
        .await;
        let (_, known) = said
            .split_once("unknown field `unknown`")
            .expect("it is named");
        let (known, _) = known.split_once(" at line ").expect("serde says where");
        let known = known.split('`').skip(1).step_by(2).map(str::to_owned);
        let known: BTreeSet<_> = known.collect();
        assert_eq!(known, document.body_fields(method, path), "{method} {path}");
    }
}
