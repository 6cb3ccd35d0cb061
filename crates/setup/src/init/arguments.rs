//! The command line of `vltava init`. Names become paths and settings, so they are checked here.

use std::net::IpAddr;
use std::path::PathBuf;

use crate::settings::NODE_NAME;

const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// The limit of a common name in RFC 5280.
const MAX_CLIENT_BYTES: usize = 64;

#[derive(clap::Args)]
pub struct InitArguments {
    /// The hosts to add, each a DNS name or an IP address with its rack, such as a.example.com=zone-a.
    #[arg(value_name = "HOST=RACK", value_parser = placement)]
    pub(super) hosts: Vec<Placement>,
    /// The directory of the files. Keep it: later runs need it, and whoever has it controls the cluster.
    #[arg(long, default_value = "vltava-setup")]
    pub(super) dir: PathBuf,
    /// Issue a certificate for a client, whose principal is User:CN=NAME. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = client_name)]
    pub(super) client: Vec<String>,
    /// Remove a host that is not a voter. Its id is never used again.
    #[arg(long, value_name = "HOST", value_parser = host_name, conflicts_with = "hosts")]
    pub(super) remove: Option<String>,
    /// Issue new certificates for the hosts and clients that this run names, or else for all.
    #[arg(long)]
    pub(super) renew: bool,
    /// The lifetime of the certificates that this run issues.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(super) days: u32,
    /// Use your own authority: a PEM file with its certificate, followed by its issuers up to the root.
    #[arg(long, value_name = "FILE", requires = "authority_key")]
    pub(super) authority: Option<PathBuf>,
    /// The PEM key of your own authority. It is not copied, so every run that issues a certificate needs it.
    #[arg(long, value_name = "FILE")]
    pub(super) authority_key: Option<PathBuf>,
    /// Read the password of that key from this file.
    #[arg(long, value_name = "FILE", requires = "authority_key")]
    pub(super) authority_key_password_file: Option<PathBuf>,
    /// Take one of the three steps that replace the authority. Install the files on all hosts after each.
    #[arg(long, value_name = "STEP")]
    pub(super) replace_authority: Option<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    pub host: String,
    pub rack: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    /// Create a new authority, or take that of --authority, and trust both. Issues nothing.
    Trust,
    /// Issue all certificates with the new authority.
    Issue,
    /// Stop trusting the old authority.
    Retire,
}

pub fn placement(text: &str) -> Result<Placement, &'static str> {
    let (host, rack) = text.split_once('=').ok_or("add the host's rack, as in a.example.com=zone-a")?;
    if !is_word(rack, b"-_.:/") {
        return Err("a rack's name has letters, digits and the characters -_.:/");
    }
    Ok(Placement { host: host_name(host)?, rack: rack.to_owned() })
}

/// Returns the one spelling of a host.
pub fn host_name(text: &str) -> Result<String, &'static str> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return if address.is_unspecified() {
            Err("clients cannot reach this address")
        } else {
            Ok(address.to_string())
        };
    }
    let is_label = |label: &str| {
        is_word(label, b"-") && label.len() <= MAX_LABEL_BYTES && !label.starts_with('-') && !label.ends_with('-')
    };
    let ends_in_number = text.rsplit('.').take(1).flat_map(str::bytes).all(|byte| byte.is_ascii_digit());
    if MAX_HOST_BYTES < text.len() || ends_in_number || !text.split('.').all(is_label) {
        return Err("a host is an IP address, or a DNS name of letters, digits, '-' and '.', without a port");
    }
    Ok(text.to_ascii_lowercase())
}

pub fn client_name(text: &str) -> Result<String, &'static str> {
    let begins_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    if !begins_well || !is_word(text, b"-_.@") || MAX_CLIENT_BYTES < text.len() {
        return Err("a client's name has up to 64 letters, digits and -_.@, and begins with a letter or digit");
    }
    // The nodes of config/cluster.properties are node-1 and so on, and such a cluster's authority may be this one.
    let lowercase = text.to_ascii_lowercase();
    let is_numbered_node = lowercase.strip_prefix("node-").is_some_and(|id| id.parse::<u32>().is_ok());
    if lowercase.starts_with(NODE_NAME) || is_numbered_node {
        return Err("this name is reserved for nodes");
    }
    Ok(text.to_owned())
}

fn is_word(text: &str, punctuation: &[u8]) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}
