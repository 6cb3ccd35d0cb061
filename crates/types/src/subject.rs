//! The names of a schema registry's subjects.

/// The topic that a subject is named after, by Confluent's `TopicNameStrategy`.
#[doc(hidden)]
#[must_use]
pub fn topic_of_subject(subject: &str) -> Option<&str> {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"))
}
