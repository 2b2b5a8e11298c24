//! The program `openssl`: a client that shares no code with the nodes, and can offer what they must refuse.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use annulus_tls::Issued;
use tokio::process::Command;

use super::calls::soon;

async fn run(dir: &Path, args: &str, input: &[u8]) -> Output {
    fs::write(dir.join("input"), input).unwrap();
    let mut command = Command::new("openssl");
    command
        .args(args.split_whitespace())
        .current_dir(dir)
        .stdin(Stdio::from(fs::File::open(dir.join("input")).unwrap()))
        .kill_on_drop(true);
    let output = soon("openssl ends", command.output()).await;
    output.expect("this test needs the program openssl")
}

/// Connects with these options and this certificate, and begins HTTP/2 with a broken frame, so that the node ends the
/// connection. Succeeds if the node says anything inside of TLS; otherwise returns the errors of `openssl`.
pub(crate) async fn talk(
    address: &str,
    options: &str,
    shown: Option<&Issued>,
) -> Result<(), String> {
    const SAID: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nthis is no frame\r\n";
    let dir = tempfile::tempdir().unwrap();
    let mut args = format!("s_client -quiet -connect {address} {options}");
    if let Some(shown) = shown {
        fs::write(dir.path().join("crt"), &shown.certificate).unwrap();
        fs::write(dir.path().join("key"), &shown.key).unwrap();
        args.push_str(" -cert crt -key key");
    }
    let output = run(dir.path(), &args, SAID).await;
    if output.stdout.is_empty() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(())
}

/// Returns a certificate with this identity that is signed by its own key.
pub(crate) async fn self_signed(identity: &str) -> Issued {
    let dir = tempfile::tempdir().unwrap();
    let args = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=self -keyout key -out crt \
         -addext subjectAltName=URI:{identity} -addext basicConstraints=critical,CA:FALSE \
         -addext extendedKeyUsage=clientAuth,serverAuth -config input"
    );
    let config = b"[req]\ndistinguished_name = name\n[name]\n";
    let output = run(dir.path(), &args, config).await;
    assert!(output.status.success(), "{output:?}");
    let read = |file| fs::read_to_string(dir.path().join(file)).unwrap();
    Issued {
        certificate: read("crt"),
        key: read("key"),
    }
}
