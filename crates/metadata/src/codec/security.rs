//! The binary form of ACLs, SCRAM credentials and client quotas.

use vltava_acl::{AclBinding, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType};

use super::DecodeError;
use super::wire::{self, Reader, Wire, wire_enum, wire_struct};
use crate::controller::security::{QuotaAlteration, ScramAlteration};
use crate::quotas::{EntityName, IpQuota, QuotaEntity, QuotaKey};
use crate::scram::{ScramCredential, ScramMechanism};

/// An enumeration of the ACL model: one byte, its code in Kafka's protocol.
macro_rules! wire_code {
    ($($name:ident),*) => {$(
        impl Wire for $name {
            fn write(&self, out: &mut Vec<u8>) {
                self.code().cast_unsigned().write(out);
            }

            fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let tag = u8::read(input)?;
                Self::from_code(tag.cast_signed()).ok_or(DecodeError::UnknownTag(tag))
            }

            #[cfg(test)]
            fn sample(entropy: &mut wire::Entropy<'_>) -> Self {
                Self::ALL[usize::from(entropy.byte()) % Self::ALL.len()]
            }
        }
    )*};
}

wire_code!(ResourceType, PatternType, Operation, Permission);
wire_struct! { AclBinding { resource_type, pattern_type, resource_name, principal, host, operation, permission } }
wire_struct! { AclFilter { resource_type, pattern_type, resource_name, principal, host, operation, permission } }
wire_enum! { PatternFilter { 0 => Any {}, 1 => Match {}, 2 => Only { 0: pattern_type } } }

wire_enum! { ScramMechanism { 1 => Sha256 {}, 2 => Sha512 {} } }
wire_struct! { ScramCredential { salt, iterations, stored_key, server_key } }
wire_struct! { ScramAlteration { user, mechanism, credential } }

wire_enum! { EntityName { 0 => Absent {}, 1 => Default {}, 2 => Named { 0: name } } }
wire_enum! {
    QuotaKey { 0 => ProducerByteRate {}, 1 => ConsumerByteRate {}, 2 => RequestPercentage {}, 3 => ControllerMutationRate {} }
}
wire_struct! { QuotaEntity { user, client_id } }
wire_struct! { IpQuota { address, rate } }
wire_struct! { QuotaAlteration { entity, changes } }
