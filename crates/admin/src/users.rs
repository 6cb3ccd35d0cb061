//! Reads, compares and sets the passwords of SCRAM users.

use vltava_admin_messages::passwords::{Answer, PASSWORDS, Question};
use vltava_client::Admin;
use vltava_client::admin::{ScramChange, ScramIterations};
use vltava_security::sasl::{ScramCredential, ScramMechanism, scram};
use vltava_types::ErrorCode;

use crate::failures::cannot;
use crate::rpc::{Channel, Failure};

/// A password, and the credentials that are to have it. It has no `Debug`, because it holds a secret.
pub struct NewPassword {
    pub user: String,
    pub password: String,
    /// The iterations for each mechanism.
    pub credentials: Vec<(ScramMechanism, u32)>,
}

/// Asks the brokers whether passwords are the stored ones. That needs Alter on the cluster.
pub struct Comparer(Channel);

/// The user's credentials. An unknown user has none.
pub async fn stored(admin: &mut Admin, user: &str) -> anyhow::Result<ScramIterations> {
    let users = admin.describe_scram_credentials(&[user.to_owned()]).await;
    match users.map_err(cannot(format!("look up {user}")))?.remove(user) {
        Some(Err(error)) if error.code == ErrorCode::ResourceNotFound => Ok(ScramIterations::new()),
        found => Ok(found.transpose()?.unwrap_or_default()),
    }
}

impl NewPassword {
    /// A credential that is `stored` keeps its iterations.
    pub fn new(
        user: &str,
        password: &str,
        mechanisms: impl IntoIterator<Item = ScramMechanism>,
        stored: &ScramIterations,
    ) -> Self {
        let iterations = |mechanism| stored.get(&mechanism).map_or(scram::DEFAULT_ITERATIONS, |it| it.unsigned_abs());
        let credentials = mechanisms.into_iter().map(|mechanism| (mechanism, iterations(mechanism))).collect();
        Self { user: user.to_owned(), password: password.to_owned(), credentials }
    }

    /// Sets one credential after another, because a request may name a user only once.
    pub async fn set(&self, admin: &mut Admin) -> anyhow::Result<()> {
        let Self { user, password, credentials } = self;
        for &(mechanism, iterations) in credentials {
            let change = ScramChange::Set { mechanism, password, iterations };
            let outcome = admin.alter_scram_credentials(user, &[change]).await;
            outcome.map_err(cannot(format!("set the {} password of {user}", mechanism.name())))?;
        }
        Ok(())
    }
}

impl Comparer {
    #[must_use]
    pub fn new(admin: &Admin) -> Self {
        Self(Channel::new(admin.fork(), PASSWORDS))
    }

    /// Whether the user has a credential of this mechanism with this password.
    pub async fn is_stored(&mut self, user: &str, mechanism: ScramMechanism, password: &str) -> Result<bool, Failure> {
        let mut question = Question { user: user.to_owned(), mechanism: mechanism.code(), fingerprint: vec![] };
        let Some(Answer { salt, iterations, .. }) = self.0.call(&question).await? else { return Ok(false) };
        // Hashing with a huge count would take minutes.
        if !scram::ITERATIONS.contains(&iterations) {
            return Err(Failure::malformed());
        }
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        question.fingerprint =
            ScramCredential::from_salted_password(mechanism, &salted, &salt, iterations).fingerprint();
        Ok(self.0.call::<Option<Answer>>(&question).await?.is_some_and(|answer| answer.is_equal))
    }
}
