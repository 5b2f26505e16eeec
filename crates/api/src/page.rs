//! Page tokens: sealed positions in lists. Clients can neither read nor change them, nor use them for another list.

use crate::limit::PAGE_TOKEN_BYTES_MAX;
use crate::problem::Problem;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use identity::Session;
use keyring::{SealKey, Secret};

/// Seals positions in one list, which is identified by user, route and parameters.
pub struct PageSealer {
    /// The first secret seals new tokens. All are tried for opening, so that tokens survive a key rotation.
    secrets: Vec<Secret>,
    context: Vec<u8>,
}

impl PageSealer {
    /// Creates a sealer for the list of `route` with `parameters`, whose order matters. If the format of a list's
    /// positions changes, add a version number to its `route`, so that no release misreads the tokens of another.
    pub fn new(secrets: Vec<Secret>, session: &Session, route: &str, parameters: &[Option<&str>]) -> Self {
        let mut context = session.user().get().to_be_bytes().to_vec();
        for part in std::iter::once(&Some(route)).chain(parameters) {
            context.push(u8::from(part.is_some()));
            let part = part.unwrap_or_default();
            context.extend((part.len() as u64).to_be_bytes());
            context.extend(part.as_bytes());
        }
        Self { secrets, context }
    }

    /// Returns the token of a position. The same position gives the same token: no randomness is involved.
    pub fn seal(&self, position: &str) -> String {
        let key = SealKey::new(self.secrets.first().expect("a cluster with sessions has a session key"));
        URL_SAFE_NO_PAD.encode(key.seal_deterministic(position.as_bytes(), &self.context))
    }

    /// Returns the position in a token. Refuses tokens of other lists.
    pub fn open(&self, token: Option<&str>) -> Result<Option<String>, Problem> {
        let Some(token) = token else { return Ok(None) };
        let invalid_token = || Problem::invalid("page_token", "not a valid token for this list with these parameters");
        if token.len() > PAGE_TOKEN_BYTES_MAX {
            return Err(invalid_token());
        }
        let sealed = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid_token())?;
        let open = |secret| SealKey::new(secret).open(&sealed, &self.context).ok();
        let position = self.secrets.iter().find_map(open).ok_or_else(invalid_token)?;
        String::from_utf8(position).map(Some).map_err(|_| invalid_token())
    }
}
