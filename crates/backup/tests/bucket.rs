//! Buckets of a real S3 server: SeaweedFS, if `weed` is on the path. A scripted one has the faults that it lacks.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use backup::{Access, BucketStore, Store};
use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const IDENTITIES: &str = r#"{"identities": [
    {"name": "admin", "credentials": [{"accessKey": "admin", "secretKey": "secret"}], "actions": ["Admin"]},
    {"name": "backup", "credentials": [{"accessKey": "key", "secretKey": "secret"}],
        "actions": ["Read:backups", "Write:backups", "List:backups"]}]}"#;
const CREDENTIALS: &str = "[default]\naws_access_key_id = key\naws_secret_access_key = secret\n";
/// The time that the server has to start.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

struct Server {
    child: Child,
    endpoint: String,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a server with the bucket `backups`; `None` without the program.
fn server(folder: &Path) -> Option<Server> {
    std::fs::write(folder.join("s3.json"), IDENTITIES).unwrap();
    // The server uses each port plus 10,000 too.
    let ports: Vec<TcpListener> = (0..4).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let ports: Vec<u16> = ports.iter().map(|port| port.local_addr().unwrap().port() / 2 + 2_000).collect();
    let mut weed = Command::new("weed");
    weed.args([
        "server",
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-s3",
        "-volume.max=8",
        "-master.volumeSizeLimitMB=64",
    ]);
    weed.arg(format!("-dir={}", folder.display())).arg(format!("-s3.config={}", folder.join("s3.json").display()));
    let names = ["master.port", "volume.port", "filer.port", "s3.port"];
    weed.args(names.iter().zip(&ports).map(|(name, port)| format!("-{name}={port}")));
    let Ok(child) = weed.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
        eprintln!("skipped: no program weed");
        return None;
    };
    let server = Server { child, endpoint: format!("http://127.0.0.1:{}", ports[3]) };
    let bucket = Bucket::new(server.endpoint.parse().unwrap(), UrlStyle::Path, "backups", "us-east-1").unwrap();
    let credentials = Credentials::new("admin", "secret");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let begun = tokio::time::Instant::now();
    let is_made = || {
        let url = bucket.create_bucket(&credentials).sign(Duration::from_secs(60));
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let made = runtime.block_on(async { http.put(url).send().await });
        made.is_ok_and(|answer| answer.status().is_success())
    };
    while !is_made() {
        assert!(begun.elapsed() < STARTS_WITHIN, "the server does not start");
        runtime.block_on(async { tokio::time::sleep(Duration::from_millis(200)).await });
    }
    Some(server)
}

fn open(endpoint: &str, place: &str, credentials: &str) -> BucketStore {
    let access = Access {
        endpoint: endpoint.into(),
        region: "us-east-1".into(),
        credentials: credentials.into(),
        authority_pem: None,
    };
    BucketStore::open(place, &access).unwrap()
}

fn write(store: &dyn Store, name: &str, content: &[u8]) -> io::Result<()> {
    let mut upload = store.create(name)?;
    upload.write_all(content)?;
    upload.commit()
}

fn read(store: &dyn Store, name: &str) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    io::copy(&mut store.open(name)?, &mut content)?;
    Ok(content)
}

#[test]
fn a_bucket_keeps_files_as_a_folder_does_and_says_what_is_wrong() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = server(folder.path()) else { return };
    let store = open(&server.endpoint, "s3://backups/of/main", CREDENTIALS);
    assert_eq!(store.list("c/eu").unwrap(), Vec::<String>::new());
    // Large enough for three parts.
    let large: Vec<u8> = (0..20_000_000_u32).map(|number| (number % 251) as u8).collect();
    write(&store, "c/eu/2", &large).unwrap();
    write(&store, "c/eu/1", b"small").unwrap();
    write(&store, "c/eu-2/1", b"other").unwrap();
    assert_eq!(store.list("c/eu").unwrap(), ["c/eu/1", "c/eu/2"]);
    assert_eq!(read(&store, "c/eu/1").unwrap(), b"small");
    assert!(read(&store, "c/eu/2").unwrap() == large);
    assert_eq!(write(&store, "c/eu/1", b"again").unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(read(&store, "c/eu/1").unwrap(), b"small");
    let mut cut = store.create("c/eu/3").unwrap();
    cut.write_all(&large).unwrap();
    drop(cut);
    store.remove("c/eu/1").and_then(|()| store.remove("c/eu/1")).unwrap();
    assert_eq!(store.list("c/eu").unwrap(), ["c/eu/2"]);
    assert_eq!(read(&store, "c/eu/1").unwrap_err().kind(), ErrorKind::NotFound);

    let said = |store: &BucketStore| write(store, "c/eu/4", b"x").and_then(|()| store.list("c/eu")).unwrap_err();
    let wrong = said(&open(&server.endpoint, "s3://backups", &CREDENTIALS.replace("secret\n", "other\n")));
    assert!(wrong.kind() == ErrorKind::PermissionDenied && !wrong.to_string().contains("Signature="), "{wrong}");
    let other = said(&open(&server.endpoint, "s3://other", CREDENTIALS)).to_string();
    assert!(other.contains("s3://other/") && other.contains("the credentials do not permit this"), "{other}");
    drop(server);
    let away = said(&store);
    assert!(away.kind() == ErrorKind::TimedOut && !away.to_string().contains("X-Amz"), "{away}");
}

/// Answers each request with the next body, and the status 200.
fn answer_with(listener: &TcpListener, bodies: &[&str]) {
    for body in bodies {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let head: Vec<String> = (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut (&mut stream).take(length.unwrap_or(0)), &mut io::sink()).unwrap();
        write!(stream.get_mut(), "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").unwrap();
    }
}

#[test]
fn a_large_file_whose_parts_are_not_joined_is_no_backup_whatever_the_status_says() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let store = open(&format!("http://{}", listener.local_addr().unwrap()), "s3://backups", CREDENTIALS);
    let begun = r#"<InitiateMultipartUploadResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">
        <Bucket>backups</Bucket><Key>large</Key><UploadId>1</UploadId></InitiateMultipartUploadResult>"#;
    let serve = move || answer_with(&listener, &[begun, "", "", "<Error><Code>QuotaExceeded</Code></Error>"]);
    std::thread::Builder::new().spawn(serve).unwrap();
    let error = write(&store, "large", &vec![0; 9 << 20]).unwrap_err();
    assert!(error.kind() == ErrorKind::StorageFull && error.to_string().contains("make room"), "{error}");
}
