//! A connection to the mail server that is encrypted as configured, and logged in.

use lettre::address::Envelope;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Tls};
use lettre::transport::smtp::commands::{Mail, Rcpt, Rset};
use lettre::transport::smtp::extension::{ClientId, MailParameter};
use lettre::{Address, Message};
use std::time::Duration;

pub(super) struct SmtpServer {
    pub host: String,
    pub port: u16,
    pub tls: Tls,
    pub hello_name: ClientId,
    pub timeout: Duration,
}

type SmtpCredentials = Option<(Credentials, Vec<Mechanism>)>;

impl SmtpServer {
    pub(super) async fn send(&self, login: SmtpCredentials, message: &Message) -> Result<(), Error> {
        let mut connection = self.connect(login).await?;
        connection.send(message.envelope(), &message.formatted()).await?;
        connection.abort().await;
        Ok(())
    }

    /// Sends `MAIL` and `RCPT`, and then `RSET` instead of the mail.
    pub(super) async fn verify_recipients(&self, login: SmtpCredentials, envelope: &Envelope) -> Result<(), Error> {
        let mut connection = self.connect(login).await?;
        let is_ascii = |address: &Address| AsRef::<str>::as_ref(address).is_ascii();
        let needs_utf8 = !envelope.to().iter().chain(envelope.from()).all(is_ascii);
        let parameters = Vec::from_iter(needs_utf8.then_some(MailParameter::SmtpUtfEight));
        connection.command(Mail::new(envelope.from().cloned(), parameters)).await?;
        for address in envelope.to() {
            connection.command(Rcpt::new(address.clone(), Vec::new())).await?;
        }
        connection.command(Rset).await?;
        connection.abort().await;
        Ok(())
    }

    async fn connect(&self, login: SmtpCredentials) -> Result<AsyncSmtpConnection, Error> {
        let wrapper = if let Tls::Wrapper(parameters) = &self.tls { Some(parameters.clone()) } else { None };
        let address = (self.host.as_str(), self.port);
        let mut connection =
            AsyncSmtpConnection::connect_tokio1(address, Some(self.timeout), &self.hello_name, wrapper, None).await?;
        if let Tls::Required(parameters) = &self.tls {
            connection.starttls(parameters.clone(), &self.hello_name).await?;
        }
        if let Some((credentials, mechanisms)) = login {
            connection.auth(&mechanisms, &credentials).await?;
        }
        Ok(connection)
    }
}
