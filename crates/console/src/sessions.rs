//! Login sessions. A session holds a user's connections and lives in memory only.
//!
//! Its token travels in a header that the pages set, not in a cookie: browsers send cookies to every port of a host.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use vltava_client::{Security, Settings};
use vltava_host::{random, task};

use crate::cluster::Cluster;
use crate::registry::Registry;
use crate::{Access, Error, Shared};

const TOKEN_HEADER: &str = "x-vltava-session";

const MAX_SESSIONS: usize = 200;
/// A further login ends the user's least recently used session.
const MAX_SESSIONS_PER_USER: usize = 10;
const MAX_IDLE: Duration = Duration::from_secs(30 * 60);
const MAX_AGE: Duration = Duration::from_secs(12 * 60 * 60);

/// A session without requests for this long closes its connections.
const DISCONNECT_AFTER: Duration = Duration::from_secs(20);

/// A request waits this long for a broker to confirm its user's login. The pages also work while no broker answers.
const LOGIN_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The key of the one session of a console without login.
const ANONYMOUS: &str = "";

/// The sessions by token.
#[derive(Default)]
pub struct Sessions(Mutex<HashMap<String, Session>>);

/// The user who made a request. As an extractor, it rejects a request without a valid session.
#[derive(Clone)]
pub struct User {
    /// `None` on a console without login.
    pub name: Option<String>,
    pub cluster: Arc<Cluster>,
    pub registry: Option<Registry>,
}

struct Session {
    user: User,
    started: Instant,
    used: Instant,
}

impl Shared {
    pub fn access(&self) -> Result<&Access, Error> {
        self.config.access.as_ref().map_err(Error::unavailable)
    }

    /// Logs in to a broker with the credentials, and returns the new session's token.
    pub async fn log_in(self: &Arc<Self>, mechanism: &str, name: &str, password: &str) -> Result<String, Error> {
        let access = self.access()?;
        if !access.mechanisms.contains(&mechanism) {
            return Err(Error::invalid(format!("the console's listener has no login with {mechanism}")));
        }
        if name.trim().is_empty() || password.is_empty() {
            return Err(Error::invalid("enter a user name and a password"));
        }
        let credentials = [("sasl.mechanism", mechanism), ("sasl.username", name), ("sasl.password", password)];
        let cluster = cluster(access, &credentials)?;
        cluster.check_login().await?;
        let token = URL_SAFE_NO_PAD.encode(random::bytes::<32>());
        let registry = self.config.registry.as_ref().map(|registry| registry.for_user(Some((name, password))));
        self.insert(token.clone(), User { name: Some(name.to_owned()), cluster, registry })?;
        Ok(token)
    }

    pub fn log_out(&self, headers: &HeaderMap) {
        if let Some(token) = token(headers) {
            self.sessions.0.lock().remove(token);
        }
    }

    pub async fn user(self: &Arc<Self>, headers: &HeaderMap) -> Result<User, Error> {
        let access = self.access()?;
        if !access.mechanisms.is_empty() {
            let logged_out = || Error::new(StatusCode::UNAUTHORIZED, "log in to continue");
            let user = token(headers).and_then(|token| self.sessions.find(token)).ok_or_else(logged_out)?;
            let checked = timeout(LOGIN_CHECK_TIMEOUT, user.cluster.check_login()).await;
            if matches!(checked, Ok(Err(error)) if error.status == StatusCode::UNAUTHORIZED) {
                self.log_out(headers);
                return Err(logged_out());
            }
            return Ok(user);
        }
        if let Some(user) = self.sessions.find(ANONYMOUS) {
            return Ok(user);
        }
        let registry = self.config.registry.as_ref().map(|registry| registry.for_user(None));
        let user = User { name: None, cluster: cluster(access, &[])?, registry };
        self.insert(ANONYMOUS.to_owned(), user.clone())?;
        Ok(user)
    }

    fn insert(self: &Arc<Self>, token: String, user: User) -> Result<(), Error> {
        self.sweeper.call_once(|| drop(task::spawn(sweep(Arc::downgrade(self)))));
        self.sessions.insert(token, user)
    }
}

impl FromRequestParts<Arc<Shared>> for User {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Error> {
        Box::pin(shared.user(&parts.headers)).await
    }
}

impl Sessions {
    fn find(&self, token: &str) -> Option<User> {
        let mut sessions = self.0.lock();
        let session = sessions.get_mut(token).filter(|session| session.is_valid())?;
        session.used = Instant::now();
        Some(session.user.clone())
    }

    fn insert(&self, token: String, user: User) -> Result<(), Error> {
        let mut sessions = self.0.lock();
        let own = || sessions.iter().filter(|(_, session)| session.user.name == user.name);
        if own().count() >= MAX_SESSIONS_PER_USER
            && let Some(oldest) = own().min_by_key(|(_, session)| session.used).map(|(token, _)| token.clone())
        {
            sessions.remove(&oldest);
        }
        if sessions.len() >= MAX_SESSIONS {
            return Err(Error::busy(format!("the console has {MAX_SESSIONS} sessions")));
        }
        sessions.insert(token, Session { user, started: Instant::now(), used: Instant::now() });
        Ok(())
    }
}

impl Session {
    fn is_valid(&self) -> bool {
        self.used.elapsed() < MAX_IDLE && self.started.elapsed() < MAX_AGE
    }
}

async fn sweep(shared: Weak<Shared>) {
    loop {
        tokio::time::sleep(DISCONNECT_AFTER / 2).await;
        let Some(shared) = shared.upgrade() else { return };
        let mut sessions = shared.sessions.0.lock();
        sessions.retain(|_, session| session.is_valid());
        for session in sessions.values().filter(|session| session.used.elapsed() >= DISCONNECT_AFTER) {
            session.user.cluster.disconnect();
        }
    }
}

fn token(headers: &HeaderMap) -> Option<&str> {
    headers.get(TOKEN_HEADER)?.to_str().ok().filter(|token| *token != ANONYMOUS)
}

fn cluster(access: &Access, credentials: &[(&str, &str)]) -> Result<Arc<Cluster>, Error> {
    let fixed = access.settings.iter().map(|(name, value)| (*name, value.as_str()));
    let mut settings: Settings = fixed.chain(credentials.iter().copied()).collect();
    let security = Security::from_settings(&mut settings).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(Arc::new(Cluster::new(&access.bootstrap, security)))
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn user(name: &str) -> User {
        User { name: Some(name.to_owned()), cluster: Arc::new(Cluster::new("", Security::default())), registry: None }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_when_idle_and_at_its_maximum_age() {
        let sessions = Sessions::default();
        sessions.insert("idle".into(), user("a")).unwrap();
        sessions.insert("busy".into(), user("a")).unwrap();
        for _ in 1..MAX_AGE.as_secs() / 600 {
            advance(Duration::from_secs(600)).await;
            assert!(sessions.find("busy").is_some());
        }
        assert!(sessions.find("idle").is_none());
        advance(Duration::from_secs(600)).await;
        assert!(sessions.find("busy").is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn one_user_cannot_use_up_the_sessions() {
        let sessions = Sessions::default();
        for index in 0..MAX_SESSIONS {
            sessions.insert(index.to_string(), user("a")).unwrap();
            advance(Duration::from_millis(1)).await;
        }
        assert!(sessions.find("0").is_none());
        let others = (0..MAX_SESSIONS).map(|index| format!("u{index}"));
        let accepted = others.filter(|name| sessions.insert(name.clone(), user(name)).is_ok()).count();
        assert_eq!(accepted, MAX_SESSIONS - MAX_SESSIONS_PER_USER);
    }
}
