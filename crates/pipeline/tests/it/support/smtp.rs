//! A mail server with the part of SMTP that tests need, with TLS from the start or STARTTLS.

use super::tls::TestAuthority;
use base64::Engine as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// A received mail.
#[derive(Clone, Debug, Default)]
pub struct ReceivedMail {
    pub hello: String,
    pub login: Option<String>,
    pub to: Vec<String>,
    pub text: String,
}

pub struct MockSmtpServer {
    pub address: SocketAddr,
    pub mails: Arc<Mutex<Vec<ReceivedMail>>>,
    _tasks: JoinSet<()>,
}

/// The server's replies at the end of a mail's data. For `None` it closes the connection.
pub type DataReplies = Arc<Mutex<Vec<Option<&'static str>>>>;

impl MockSmtpServer {
    pub async fn start(authority: &TestAuthority, starttls: bool, data_replies: Vec<Option<&'static str>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mails: Arc<Mutex<Vec<ReceivedMail>>> = Arc::default();
        let acceptor = authority.acceptor();
        let received = Arc::clone(&mails);
        let data_replies: DataReplies = Arc::new(Mutex::new(data_replies.into_iter().rev().collect()));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((tcp, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let received = Arc::clone(&received);
                let data_replies = Arc::clone(&data_replies);
                connections.spawn(async move {
                    if starttls {
                        serve_until_starttls(tcp, acceptor, &received, &data_replies).await
                    } else {
                        let mut stream = BufReader::new(acceptor.accept(tcp).await.ok()?);
                        stream.write_all(b"220 hello\r\n").await.ok()?;
                        serve_session(stream, &received, &data_replies).await
                    }
                });
            }
        });
        Self { address, mails, _tasks: tasks }
    }

    pub fn mails(&self) -> Vec<ReceivedMail> {
        self.mails.lock().unwrap().clone()
    }
}

/// Handles a connection up to STARTTLS. No other commands are accepted before it.
async fn serve_until_starttls(
    tcp: tokio::net::TcpStream,
    acceptor: TlsAcceptor,
    received: &Mutex<Vec<ReceivedMail>>,
    data_replies: &DataReplies,
) -> Option<()> {
    let mut stream = BufReader::new(tcp);
    stream.write_all(b"220 hello\r\n").await.ok()?;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok().filter(|size| *size > 0)?;
        if line.starts_with("EHLO") {
            stream.write_all(b"250-here\r\n250 STARTTLS\r\n").await.ok()?;
        } else if line.starts_with("STARTTLS") {
            stream.write_all(b"220 go\r\n").await.ok()?;
            let tls = acceptor.accept(stream.into_inner()).await.ok()?;
            return serve_session(BufReader::new(tls), received, data_replies).await;
        } else {
            stream.write_all(b"530 STARTTLS first\r\n").await.ok()?;
        }
    }
}

async fn serve_session<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: BufReader<S>,
    received: &Mutex<Vec<ReceivedMail>>,
    data_replies: &DataReplies,
) -> Option<()> {
    let mut mail = ReceivedMail::default();
    let mut login = None;
    let mut hello = String::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.ok().filter(|size| *size > 0)?;
        let line = line.trim_end();
        let reply = if let Some(name) = line.strip_prefix("EHLO ") {
            hello = name.to_owned();
            "250-here\r\n250 AUTH PLAIN XOAUTH2"
        } else if let Some(encoded) = line.strip_prefix("AUTH XOAUTH2 ") {
            login = String::from_utf8(base64::engine::general_purpose::STANDARD.decode(encoded).ok()?).ok();
            "235 welcome"
        } else if let Some(encoded) = line.strip_prefix("AUTH PLAIN ") {
            login = Some(encoded.to_owned());
            // The base64 form of "\0soc\0secret".
            if encoded == "AHNvYwBzZWNyZXQ=" { "235 welcome" } else { "535 who?" }
        } else if line.starts_with("MAIL FROM:") {
            mail = ReceivedMail { hello: hello.clone(), login: login.clone(), ..ReceivedMail::default() };
            "250 ok"
        } else if let Some(to) = line.strip_prefix("RCPT TO:") {
            mail.to.push(to.to_owned());
            match to {
                to if to.contains("nobody") => "550 5.1.1 nobody of that name",
                to if to.contains("full") => "452 4.2.2 mailbox full",
                _ => "250 ok",
            }
        } else if line == "DATA" {
            stream.write_all(b"354 go on\r\n").await.ok()?;
            loop {
                let mut line = String::new();
                stream.read_line(&mut line).await.ok().filter(|size| *size > 0)?;
                if line == ".\r\n" {
                    break;
                }
                mail.text.push_str(&line);
            }
            received.lock().unwrap().push(mail.clone());
            data_replies.lock().unwrap().pop().unwrap_or(Some("250 taken"))?
        } else {
            "221 bye"
        };
        stream.write_all(format!("{reply}\r\n").as_bytes()).await.ok()?;
    }
}
