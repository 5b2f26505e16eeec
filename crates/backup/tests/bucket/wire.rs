//! HTTP/1.1 messages as they are on the wire, one for each connection. No library may tidy what a signature covers.

use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// A request or a response.
#[derive(Clone, Debug, Default)]
pub struct HttpMessage {
    /// The first line.
    pub start_line: String,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl HttpMessage {
    /// Returns an error as S3 writes it.
    pub fn error(status: u16, code: &str) -> Self {
        let body = format!("<Error><Code>{code}</Code><Message>said by the proxy</Message></Error>").into_bytes();
        Self {
            start_line: format!("HTTP/1.1 {status} x"),
            headers: vec![("content-length".into(), body.len().to_string())],
            body,
        }
    }

    pub fn read_request(reader: &TcpStream) -> io::Result<Self> {
        let mut reader = BufReader::new(reader);
        let mut request = Self::read_head(&mut reader)?;
        request.body = vec![0; request.header("content-length").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut request.body)?;
        Ok(request)
    }

    fn read_head(reader: &mut impl BufRead) -> io::Result<Self> {
        let mut lines = reader.lines();
        let mut message = Self { start_line: lines.next().ok_or(io::ErrorKind::UnexpectedEof)??, ..Self::default() };
        while let Some((name, value)) = lines.next().transpose()?.as_ref().and_then(|line| line.split_once(':')) {
            message.headers.push((name.to_lowercase(), value.trim().to_owned()));
        }
        message.headers.retain(|(name, _)| name != "connection");
        Ok(message)
    }

    pub fn write(&self, mut stream: &TcpStream) -> io::Result<()> {
        let headers: Vec<String> = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let head = format!("{}\r\n{}connection: close\r\n\r\n", self.start_line, headers.concat());
        stream.write_all(&[head.as_bytes(), &self.body].concat())
    }

    /// Sends a request, and returns the response.
    pub fn send(&self, address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        self.write(&stream)?;
        let mut reader = BufReader::new(stream);
        let mut response = Self::read_head(&mut reader)?;
        reader.read_to_end(&mut response.body)?;
        Ok(response)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|header| header.0 == name).map(|header| header.1.as_str())
    }

    pub fn status(&self) -> u16 {
        self.start_line.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Returns the texts of the XML elements of this name.
    pub fn xml_values(&self, name: &str) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.body);
        let tag = format!("<{name}>");
        text.split(&tag).skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
    }
}
