//! A rustls configuration that follows its store files, and the config providers of its PEM text.
//!
//! Files are compared by content. That needs no timestamps, and follows the symbolic links that Kubernetes swaps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;
use vltava_host::{clock, fs};

use super::settings::{Settings, Source};
use super::trust::Trust;
use super::usage::Usage;
use super::{CertificateInfo, ConfigError, DatedCertificate, StoreKind, provided, store};

const MAX_STORE_BYTES: u64 = 16 << 20;

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The decoded stores.
pub(super) struct Stores {
    pub identity: Option<Arc<CertifiedKey>>,
    pub trust: Option<Arc<Trust>>,
    /// This side's own certificate comes first.
    pub certificates: Vec<DatedCertificate>,
}

/// One version of the stores, and the configuration made from it.
pub(super) struct Loaded<C> {
    pub config: Arc<C>,
    pub stores: Stores,
    /// The number of earlier versions.
    pub reloads: u64,
}

type Configure<C> = Box<dyn Fn(&Settings, &Stores) -> Result<C, ConfigError> + Send + Sync>;

pub(super) struct Reloading<C> {
    settings: Settings,
    configure: Configure<C>,
    current: ArcSwap<Loaded<C>>,
    /// The last outcome of reading the files, so that each bad version is reported once.
    last_read: Mutex<Result<Contents, ConfigError>>,
    /// Why that version is not in use. It has its own lock, which is not held while the disk is read.
    failure: Mutex<Option<ConfigError>>,
    /// A certificate that lacks one of these never replaces one that has it.
    usages: Mutex<BTreeSet<Usage>>,
}

impl<C: Send + Sync + 'static> Reloading<C> {
    pub fn load(settings: Settings, configure: Configure<C>) -> Result<Arc<Self>, ConfigError> {
        // A provider's file may have been removed since the process read its settings.
        let contents =
            Contents::read(&settings, |text| Ok(provided::current(text).unwrap_or_else(|_| text.to_owned())))?;
        let stores = contents.decode(&settings)?;
        if let Some(expired) = stores.expired() {
            tracing::warn!("{expired}; peers will refuse it");
        }
        let current =
            ArcSwap::from_pointee(Loaded { config: Arc::new(configure(&settings, &stores)?), stores, reloads: 0 });
        Ok(Arc::new(Self {
            settings,
            configure,
            current,
            last_read: Mutex::new(Ok(contents)),
            failure: Mutex::default(),
            usages: Mutex::default(),
        }))
    }

    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn current(&self) -> Arc<Loaded<C>> {
        self.current.load_full()
    }

    /// Returns whether changed files were loaded. Blocks on the disk.
    pub fn reload(&self) -> Result<bool, ConfigError> {
        self.read_files(false)
    }

    /// With `force`, files that have not changed since the last attempt are loaded too.
    pub fn read_files(&self, force: bool) -> Result<bool, ConfigError> {
        let mut last_read = self.last_read.lock();
        let read = Contents::read(&self.settings, provided::current);
        if read == *last_read && !force {
            return Ok(false);
        }
        *last_read = read;
        let outcome = last_read.as_ref().map_err(Clone::clone).and_then(|contents| self.replace(contents));
        *self.failure.lock() = outcome.clone().err();
        outcome.map(|()| true)
    }

    pub fn failure(&self) -> Option<ConfigError> {
        self.failure.lock().clone()
    }

    /// Warns once if the current certificate lacks the usage.
    pub fn require(&self, usage: Usage) {
        let is_new = self.usages.lock().insert(usage);
        if is_new && let Some(missing) = usage.missing_in(&self.current().stores) {
            tracing::warn!("{missing}");
        }
    }

    fn replace(&self, contents: &Contents) -> Result<(), ConfigError> {
        let stores = contents.decode(&self.settings)?;
        if let Some(expired) = stores.expired()
            && self.current().stores.expired().is_none()
        {
            return Err(expired);
        }
        for usage in self.usages.lock().iter() {
            if let Some(missing) = usage.missing_in(&stores)
                && usage.missing_in(&self.current().stores).is_none()
            {
                return Err(missing);
            }
        }
        let config = Arc::new((self.configure)(&self.settings, &stores)?);
        self.current.store(Arc::new(Loaded { config, stores, reloads: self.current().reloads + 1 }));
        Ok(())
    }

    /// Never returns.
    pub async fn watch(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            self.refresh().await;
        }
    }

    /// Reloads off the runtime's threads, and logs the outcome.
    pub async fn refresh(self: &Arc<Self>) {
        let sources = [&self.settings.key_store, &self.settings.trust_store];
        if !sources.into_iter().flatten().any(Source::can_change) {
            return;
        }
        let this = Arc::clone(self);
        match vltava_host::task::blocking(move || this.reload()).await {
            Ok(false) => {}
            Ok(true) => {
                let current = self.current();
                let subject = current.stores.own().map(|own| own.subject.as_str());
                tracing::info!(subject, "reloaded the TLS certificates");
            }
            Err(error) => tracing::warn!("the previous TLS certificates stay in use: {error}"),
        }
    }
}

impl Stores {
    pub fn own(&self) -> Option<&CertificateInfo> {
        self.certificates
            .first()
            .map(|dated| &dated.info)
            .filter(|certificate| certificate.store == StoreKind::KeyStore)
    }

    fn expired(&self) -> Option<ConfigError> {
        let own = self.own().filter(|own| own.expires_at < clock::now())?;
        Some(ConfigError(format!("the key store's certificate {:?} has expired", own.subject)))
    }
}

/// From the value of a setting to its PEM text.
type ReadInline = fn(&str) -> Result<String, String>;

#[derive(PartialEq)]
struct Contents {
    key_store: Vec<u8>,
    trust_store: Vec<u8>,
}

impl Contents {
    fn read(settings: &Settings, inline: ReadInline) -> Result<Self, ConfigError> {
        Ok(Self {
            key_store: read(settings.key_store.as_ref(), inline)?,
            trust_store: read(settings.trust_store.as_ref(), inline)?,
        })
    }

    fn decode(&self, settings: &Settings) -> Result<Stores, ConfigError> {
        let mut stores = Stores { identity: None, trust: None, certificates: Vec::new() };
        if let Some(source) = &settings.key_store {
            let identity = store::identity(&self.key_store, settings).map_err(|cause| source.error(cause))?;
            for certificate in &identity.cert {
                let info = DatedCertificate::read(StoreKind::KeyStore, certificate);
                stores.certificates.push(info.ok_or_else(|| source.error("a certificate of the chain is corrupt"))?);
            }
            stores.identity = Some(identity);
        }
        if let Some(source) = &settings.trust_store {
            let trusted = store::trusted(&self.trust_store, settings).map_err(|cause| source.error(cause))?;
            stores
                .certificates
                .extend(trusted.iter().filter_map(|der| DatedCertificate::read(StoreKind::TrustStore, der)));
            stores.trust = Some(Arc::new(Trust::new(&trusted)));
        }
        Ok(stores)
    }
}

fn read(source: Option<&Source>, inline: ReadInline) -> Result<Vec<u8>, ConfigError> {
    match source {
        None => Ok(Vec::new()),
        Some(source @ Source::Inline { parts, .. }) => {
            let texts: Result<Vec<_>, _> = parts.iter().map(|part| inline(part)).collect();
            Ok(texts.map_err(|cause| source.error(cause))?.join("\n").into_bytes())
        }
        Some(source @ Source::File { path, .. }) => {
            let metadata = fs::metadata(path).map_err(|error| source.error(error))?;
            if !metadata.is_file() || metadata.len() > MAX_STORE_BYTES {
                return Err(source.error(format!("expected a regular file of at most {} MiB", MAX_STORE_BYTES >> 20)));
            }
            fs::read(path).map_err(|error| source.error(error))
        }
    }
}
