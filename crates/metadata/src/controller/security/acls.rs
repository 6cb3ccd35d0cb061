//! CreateAcls and DeleteAcls.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use vltava_acl::{AclBinding, AclFilter};
use vltava_types::ErrorCode;

use super::{
    MAX_CHANGES_PER_REQUEST, MAX_FILTERS_PER_REQUEST, check_capacity, check_count, check_enabled, check_length,
};
use crate::controller::draft::error;
use crate::controller::mirrors::{check_not_followed, release};
use crate::controller::{Controller, ControllerError, Decision};
use crate::image::ClusterImage;
use crate::mirrors::Owned;
use crate::record::MetadataRecord;

impl Controller {
    /// One result for each ACL. Creating an ACL that exists succeeds.
    pub(in crate::controller) fn create_acls(
        image: &ClusterImage,
        acls: &[AclBinding],
    ) -> Result<Decision<Vec<Result<(), ControllerError>>>, ControllerError> {
        check_enabled(image)?;
        check_count(acls.len(), MAX_CHANGES_PER_REQUEST, "ACLs")?;
        let mut created = BTreeSet::new();
        let results = acls.iter().map(|acl| {
            check_acl(acl)?;
            if !image.acls.contains(acl) && !created.contains(acl) {
                check_capacity(image.acls.len() + created.len(), "ACLs")?;
                created.insert(acl);
            }
            Ok(())
        });
        let response = results.collect();
        let released = acls.iter().filter_map(|acl| release(image, Owned::Acl(acl.clone())));
        let records = created.into_iter().cloned().map(MetadataRecord::Acl).chain(released).collect();
        Ok(Decision { records, response })
    }

    /// The ACLs that each filter matches. An ACL is listed for every filter that matches it.
    pub(in crate::controller) fn delete_acls(
        image: &ClusterImage,
        filters: &[AclFilter],
    ) -> Result<Decision<Vec<Vec<AclBinding>>>, ControllerError> {
        check_enabled(image)?;
        check_count(filters.len(), MAX_FILTERS_PER_REQUEST, "filters")?;
        let mut response: Vec<Vec<AclBinding>> = vec![];
        let mut remaining = MAX_CHANGES_PER_REQUEST;
        // Filters that name no resource visit every ACL, which is faster in a list.
        let all = LazyCell::new(|| image.acls.iter().collect::<Vec<_>>());
        for filter in filters {
            let matches: Vec<_> = if filter.only_resource().is_some() {
                image.acls.matching(filter).take(remaining + 1).cloned().collect()
            } else {
                all.iter().copied().filter(|acl| filter.matches(acl)).take(remaining + 1).cloned().collect()
            };
            remaining = remaining.checked_sub(matches.len()).ok_or_else(|| {
                let message =
                    format!("Cannot remove more than {MAX_CHANGES_PER_REQUEST} acls in a single delete operation.");
                error(ErrorCode::InvalidRequest, message)
            })?;
            response.push(matches);
        }
        let mut records = vec![];
        for acl in response.iter().flatten().collect::<BTreeSet<_>>() {
            let item = Owned::Acl(acl.clone());
            check_not_followed(image, &item)?;
            records.push(MetadataRecord::RemoveAcl(acl.clone()));
            records.extend(release(image, item));
        }
        Ok(Decision { records, response })
    }
}

/// Fails if an ACL may not be created in any cluster.
pub fn check_acl(acl: &AclBinding) -> Result<(), ControllerError> {
    let code = ErrorCode::InvalidRequest;
    check_length(&acl.resource_name, "resource name", code)?;
    check_length(&acl.principal, "principal", code)?;
    check_length(&acl.host, "host", code)?;
    acl.validate().map_err(|invalid| error(code, invalid.to_string()))
}
