use std::fmt;

/// Why data was set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SetAsideReason {
    /// The metadata has no topic with the log's id, and nothing shows that the topic was deleted.
    UnknownTopicId,
    /// The topic was deleted while the broker was down.
    DeletedTopic,
    /// The partial copy of a log that was moving between log directories.
    InterruptedMove,
    /// `partition.metadata` is missing or malformed.
    MissingTopicId,
    /// The metadata assigns the partition to other brokers, and nothing shows that it was moved there.
    Unassigned,
    /// The log cannot be opened.
    Unreadable,
    /// Another log directory has a newer log of the partition.
    Duplicate,
    /// A corrupt log that is reset and fetched again.
    CorruptLog,
    /// Records that may have been committed, and that the leader lacks.
    Diverged,
    /// Journal entries that could not be written to their segments.
    UnreplayedJournal,
    /// A damaged or superseded metadata log.
    Metadata,
    /// No reason was recorded.
    Unknown,
    /// Records that the leader lacks, and that nothing shows to have been acknowledged. Releases up to 0.1.4 read this
    /// as [`SetAsideReason::Unknown`].
    Uncommitted,
}

impl SetAsideReason {
    /// The name on disk and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnknownTopicId => "unknown-topic-id",
            Self::DeletedTopic => "deleted-topic",
            Self::InterruptedMove => "interrupted-move",
            Self::MissingTopicId => "missing-topic-id",
            Self::Unassigned => "unassigned",
            Self::Unreadable => "unreadable",
            Self::Duplicate => "duplicate",
            Self::CorruptLog => "corrupt-log",
            Self::Diverged => "diverged",
            Self::UnreplayedJournal => "unreplayed-journal",
            Self::Metadata => "metadata",
            Self::Unknown => "unknown",
            Self::Uncommitted => "uncommitted",
        }
    }

    /// Every reason of this release.
    pub const ALL: &[Self] = &[
        Self::UnknownTopicId,
        Self::DeletedTopic,
        Self::InterruptedMove,
        Self::MissingTopicId,
        Self::Unassigned,
        Self::Unreadable,
        Self::Duplicate,
        Self::CorruptLog,
        Self::Diverged,
        Self::UnreplayedJournal,
        Self::Metadata,
        Self::Unknown,
        Self::Uncommitted,
    ];
}

impl fmt::Display for SetAsideReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
