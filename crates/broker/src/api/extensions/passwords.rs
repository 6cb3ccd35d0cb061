//! The comparison of a password with a stored credential, which arrives in a tagged field of IncrementalAlterConfigs.

use vltava_acl::{Operation, Resource};
use vltava_admin_messages::passwords::{Answer, PASSWORDS, Question};
use vltava_admin_messages::rpc::Failure;
use vltava_protocol::messages::TaggedFields;
use vltava_security::sasl::ScramMechanism;

use crate::api::request::access::AccessContext;
use crate::security::scram_credential;

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    PASSWORDS.encode(&answer(context, fields))
}

fn answer(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<Option<Answer>, Failure> {
    let allowed = context.authorize(Operation::Alter, Resource::CLUSTER);
    allowed.map_err(|_| Failure::denied(context.principal.as_str(), Operation::Alter))?;
    let question: Question = PASSWORDS.decode(fields)?;
    let mechanism = ScramMechanism::from_code(question.mechanism).ok_or_else(Failure::malformed)?;
    Ok(scram_credential(&context.image, mechanism, &question.user).map(|stored| Answer {
        is_equal: stored.has_fingerprint(&question.fingerprint),
        iterations: stored.iterations,
        salt: stored.salt,
    }))
}
