//! The principal and the resource of a request for authorization.

use std::net::IpAddr;

use crate::ResourceType;

/// The principal that makes a request, and its client address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester<'a> {
    /// `Type:name`, such as `User:alice`.
    pub principal: &'a str,
    pub address: IpAddr,
}

/// One resource. Its name is never a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    pub resource_type: ResourceType,
    pub name: &'a str,
}
