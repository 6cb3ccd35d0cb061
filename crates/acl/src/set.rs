//! A set of ACLs, indexed by resource name and then by principal.
//!
//! Each resource type has a radix tree over the bytes of its names, so one descent finds a name and all its prefixes.
//! Clones share their nodes, and a change copies only the path to its name. Users choose the names and thus the depth,
//! so nothing here recurses.

use std::sync::Arc;
use std::{fmt, iter, mem};

use crate::hosts::Hosts;
use crate::{AclBinding, AclFilter, PatternType, Requester, Resource, ResourceType, WILDCARD, WILDCARD_PRINCIPAL};

/// A set of ACLs. Cloning takes constant time.
#[derive(Clone, Default)]
pub struct AclSet {
    /// In the order of [`ResourceType::ALL`].
    roots: [Arc<Node>; ResourceType::ALL.len()],
    len: usize,
}

impl AclSet {
    /// Returns whether the ACL is new.
    pub fn insert(&mut self, acl: AclBinding) -> bool {
        let node = self.node_mut(acl.resource_type, &acl.resource_name);
        let entries = &mut node.pattern_mut(acl.pattern_type).0;
        let Err(index) = entries.binary_search_by(|entry| entry.acl.cmp(&acl)) else { return false };
        entries.insert(index, Arc::new(Entry { hosts: Hosts::parse(&acl.host), acl }));
        self.len += 1;
        true
    }

    /// Returns whether the ACL was present.
    pub fn remove(&mut self, acl: &AclBinding) -> bool {
        let Some(index) = self.position(acl) else { return false };
        let node = self.node_mut(acl.resource_type, &acl.resource_name);
        node.pattern_mut(acl.pattern_type).0.remove(index);
        if !node.has_acls() && node.children.is_empty() {
            self.prune(acl.resource_type, &acl.resource_name);
        }
        self.len -= 1;
        true
    }

    #[must_use]
    pub fn contains(&self, acl: &AclBinding) -> bool {
        self.position(acl).is_some()
    }

    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Every ACL, ordered by resource type, resource name, pattern type and then the other fields.
    pub fn iter(&self) -> impl Iterator<Item = &AclBinding> {
        let patterns = ResourceType::ALL.iter().flat_map(|resource_type| self.patterns(*resource_type));
        patterns.flat_map(|pattern| pattern.0.iter().map(|entry| &entry.acl))
    }

    /// The ACLs that a filter selects, in the order of [`Self::iter`].
    pub fn matching<'a>(&'a self, filter: &AclFilter) -> impl Iterator<Item = &'a AclBinding> {
        let resource = filter.only_resource();
        let node = resource.and_then(|(resource_type, name)| self.node(resource_type, name));
        let named = node.into_iter().flat_map(|node| [&node.literal, &node.prefixed]);
        let named = named.flat_map(|pattern| pattern.0.iter().map(|entry| &entry.acl));
        let all = resource.is_none().then(|| self.iter()).into_iter().flatten();
        named.chain(all).filter(move |acl| filter.matches(acl))
    }

    /// Every pattern of a resource type. Some are empty.
    pub(crate) fn patterns(&self, resource_type: ResourceType) -> impl Iterator<Item = &Pattern> {
        let mut stack = vec![&*self.roots[slot(resource_type)]];
        let nodes = iter::from_fn(move || {
            let node = stack.pop()?;
            stack.extend(node.children.iter().rev().map(|(_, child)| &**child));
            Some(node)
        });
        nodes.flat_map(|node| [&node.literal, &node.prefixed])
    }

    /// The patterns that apply to a resource, widest first. Some are empty.
    pub(crate) fn patterns_for<'a>(&'a self, resource: Resource<'_>) -> impl Iterator<Item = &'a Pattern> {
        let wildcard = self.node(resource.resource_type, WILDCARD).map(|node| &node.literal);
        let named = self
            .path(resource.resource_type, resource.name)
            .flat_map(|(node, rest)| iter::once(&node.prefixed).chain(rest.is_empty().then_some(&node.literal)));
        wildcard.into_iter().chain(named)
    }

    /// The nodes whose names are prefixes of `name`, from the root down, each with the rest of `name`.
    fn path<'a, 'n>(
        &'a self,
        resource_type: ResourceType,
        name: &'n str,
    ) -> impl Iterator<Item = (&'a Node, &'n [u8])> {
        iter::successors(Some((&*self.roots[slot(resource_type)], name.as_bytes())), |&(node, rest)| {
            let child = &*node.children[node.child_index(*rest.first()?).ok()?].1;
            Some((child, rest.strip_prefix(&*child.label)?))
        })
    }

    fn node(&self, resource_type: ResourceType, name: &str) -> Option<&Node> {
        self.path(resource_type, name).find_map(|(node, rest)| rest.is_empty().then_some(node))
    }

    /// The index of an ACL within its pattern.
    fn position(&self, acl: &AclBinding) -> Option<usize> {
        let node = self.node(acl.resource_type, &acl.resource_name)?;
        let pattern = if acl.pattern_type == PatternType::Literal { &node.literal } else { &node.prefixed };
        pattern.0.binary_search_by(|entry| entry.acl.cmp(acl)).ok()
    }

    /// The node of a name, created if necessary.
    fn node_mut(&mut self, resource_type: ResourceType, name: &str) -> &mut Node {
        let mut node = Arc::make_mut(&mut self.roots[slot(resource_type)]);
        let mut rest = name.as_bytes();
        while let Some(&first) = rest.first() {
            let index = node.child_index(first).unwrap_or_else(|index| {
                node.children.insert(index, (first, Arc::new(Node::labelled(rest))));
                index
            });
            node = Arc::make_mut(&mut node.children[index].1);
            let shared = iter::zip(&node.label, rest).take_while(|(left, right)| left == right).count();
            if shared < node.label.len() {
                node.split(shared);
            }
            rest = &rest[shared..];
        }
        node
    }

    /// Removes the empty leaf of `name`, and the ancestors that lead only to it.
    fn prune(&mut self, resource_type: ResourceType, name: &str) {
        let needed = self.path(resource_type, name).filter(|(node, _)| node.has_acls() || node.children.len() > 1);
        let cut_at = needed.last().map_or(name.len(), |(_, rest)| rest.len());
        let mut node = Arc::make_mut(&mut self.roots[slot(resource_type)]);
        let mut rest = name.as_bytes();
        while let Some(&first) = rest.first() {
            let index = node.child_index(first).expect("the leaf exists");
            if rest.len() == cut_at {
                node.children.remove(index);
                return;
            }
            node = Arc::make_mut(&mut node.children[index].1);
            rest = &rest[node.label.len()..];
        }
    }
}

impl PartialEq for AclSet {
    fn eq(&self, other: &Self) -> bool {
        let shared = iter::zip(&self.roots, &other.roots).all(|(left, right)| Arc::ptr_eq(left, right));
        shared || (self.len == other.len && self.iter().eq(other.iter()))
    }
}

impl Eq for AclSet {}

impl fmt::Debug for AclSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.iter()).finish()
    }
}

impl FromIterator<AclBinding> for AclSet {
    fn from_iter<I: IntoIterator<Item = AclBinding>>(acls: I) -> Self {
        let mut set = Self::default();
        for acl in acls {
            set.insert(acl);
        }
        set
    }
}

/// The ACLs of one resource pattern. They are sorted, so those of one principal are adjacent.
#[derive(Clone, Default)]
pub(crate) struct Pattern(Vec<Arc<Entry>>);

impl Pattern {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ACLs whose principal and host match the requester.
    pub(crate) fn acls_for<'a>(&'a self, requester: Requester<'_>) -> impl Iterator<Item = &'a AclBinding> {
        let entries = [requester.principal, WILDCARD_PRINCIPAL].into_iter().flat_map(move |principal| {
            let start = self.0.partition_point(|entry| entry.acl.principal.as_str() < principal);
            self.0[start..].iter().take_while(move |entry| entry.acl.principal == principal)
        });
        entries.filter(move |entry| entry.hosts.contains(requester.address)).map(|entry| &entry.acl)
    }
}

struct Entry {
    acl: AclBinding,
    hosts: Hosts,
}

/// A node's name is the concatenation of the labels from the root to it.
#[derive(Clone, Default)]
struct Node {
    /// Empty only at the root.
    label: Box<[u8]>,
    literal: Pattern,
    prefixed: Pattern,
    /// Sorted by the first byte of the child's label.
    children: Vec<(u8, Arc<Node>)>,
}

impl Node {
    fn labelled(label: &[u8]) -> Self {
        Self { label: label.into(), literal: Pattern::default(), prefixed: Pattern::default(), children: Vec::new() }
    }

    fn has_acls(&self) -> bool {
        !self.literal.is_empty() || !self.prefixed.is_empty()
    }

    fn pattern_mut(&mut self, pattern_type: PatternType) -> &mut Pattern {
        match pattern_type {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    fn child_index(&self, first: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&first, |(byte, _)| *byte)
    }

    /// Keeps the first `length` bytes of the label, and moves everything else into a child.
    fn split(&mut self, length: usize) {
        let parent = Self::labelled(&self.label[..length]);
        let mut child = mem::replace(self, parent);
        child.label = child.label[length..].into();
        self.children.push((child.label[0], Arc::new(child)));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let mut descendants = mem::take(&mut self.children);
        while let Some((_, node)) = descendants.pop() {
            if let Some(mut node) = Arc::into_inner(node) {
                descendants.append(&mut node.children);
            }
        }
    }
}

/// The codes of resource types are consecutive.
const fn slot(resource_type: ResourceType) -> usize {
    resource_type as usize - ResourceType::ALL[0] as usize
}
