//! Adapts the broker and the registry to each other. Neither crate depends on the other.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use tokio::time::Instant;
use vltava_acl::{Operation, Requester};
use vltava_broker::schemas::{self, Catalog, Location, SchemaUse, Scope, Strategy};
use vltava_broker::{Broker, security};
use vltava_client::{Connection, Options};
use vltava_host::net;
use vltava_metadata::features::SCHEMA_VERSION;
use vltava_registry::{Guid, Host, Leader, LogError, Registry, SchemaId, SubjectName};
use vltava_security::sasl::{ScramCredential, ScramMechanism};
use vltava_types::BrokerId;

use super::identity;

/// Weak, because the broker holds the registry.
pub struct BrokerHost(pub Weak<Broker>);

pub struct RegistryCatalog(pub Registry);

impl BrokerHost {
    fn broker(&self) -> Result<Arc<Broker>, LogError> {
        self.0.upgrade().ok_or_else(|| LogError::Permanent("the broker has stopped".to_owned()))
    }
}

impl Host for BrokerHost {
    fn cluster_id(&self) -> String {
        self.broker().map(|broker| broker.image().cluster_id.clone()).unwrap_or_default()
    }

    fn has_topic(&self) -> bool {
        self.broker().is_ok_and(|broker| schemas::is_known(&broker))
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<Leader>, LogError>> {
        Box::pin(async {
            match schemas::locate(&*self.broker()?).await {
                Location::Led { topic_id, leader } => Ok(Some(Leader { topic_id, broker: leader })),
                Location::Absent => Ok(None),
                Location::Unknown(cause) => Err(LogError::Transient(cause.to_owned())),
                Location::Unusable(cause) => Err(LogError::Permanent(cause.to_owned())),
            }
        })
    }

    fn connect(&self, leader: BrokerId, options: Options) -> BoxFuture<'_, Result<Connection, LogError>> {
        Box::pin(async move {
            let broker = self.broker()?;
            let stream = schemas::connect(&broker, leader).await.map_err(LogError::Transient)?;
            let mut connection = Connection::from_stream(stream, options);
            let image = broker.image();
            if identity::is_other_broker(&mut connection, &image.cluster_id, leader).await? {
                if let Some(registration) = image.broker(leader) {
                    net::forget_addresses(&registration.peer.host);
                }
                return Err(LogError::Transient(format!("another broker answers at the address of broker {leader}")));
            }
            Ok(connection)
        })
    }

    fn prepare_write(&self) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async { schemas::prepare_write(&*self.broker()?).await.map_err(LogError::Permanent) })
    }

    fn allows(&self, requester: Requester<'_>, operation: Operation, subject: Option<&str>) -> bool {
        let scope = subject.map_or(Scope::Registry, Scope::Subject);
        self.broker().is_ok_and(|broker| schemas::authorize(&broker, requester, operation, scope))
    }

    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        security::scram_credential(&self.0.upgrade()?.image(), mechanism, user)
    }

    fn feature_level(&self) -> i16 {
        self.broker().map_or(0, |broker| SCHEMA_VERSION.level(&broker.image()))
    }

    fn is_audited(&self) -> bool {
        self.broker().is_ok_and(|broker| schemas::is_audited(&broker))
    }
}

impl Catalog for RegistryCatalog {
    fn lease_end(&self) -> Option<Instant> {
        self.0.lease_end()
    }

    fn unregistered<'a>(
        &'a self,
        topic: &'a str,
        uses: &'a [SchemaUse],
    ) -> BoxFuture<'a, Result<Vec<(usize, String)>, String>> {
        let translate = |SchemaUse { id, part, strategy }: &SchemaUse| {
            let id = match *id {
                schemas::SchemaId::Id(id) => SchemaId::Id(id),
                schemas::SchemaId::Guid(guid) => SchemaId::Guid(Guid(guid)),
            };
            let subject = match strategy {
                Strategy::Topic => SubjectName::Exact(format!("{topic}-{part}")),
                Strategy::Record => SubjectName::OfRecord { prefix: String::new() },
                Strategy::TopicRecord => SubjectName::OfRecord { prefix: format!("{topic}-") },
            };
            (id, subject)
        };
        let uses: Vec<_> = uses.iter().map(translate).collect();
        Box::pin(async move { self.0.unregistered(&uses).await })
    }

    fn owns_topic(&self) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(self.0.owns_topic())
    }

    fn texts<'a>(&'a self, ids: &'a [(&'a str, i32)]) -> BoxFuture<'a, Result<Vec<schemas::Texts>, String>> {
        Box::pin(self.0.texts(ids))
    }
}
