//! What the rules decide for a column.

/// What the records have of a column. The stricter treatment is the smaller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Treatment {
    #[default]
    Excluded,
    /// The stream has it under a name that a withheld column may have had.
    Unidentified,
    /// The include list leaves it out.
    Omitted,
    Masked(Mask),
    Published,
}

/// Hides all or the end of a column's values. The number counts characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mask {
    Asterisks(usize),
    Truncate(usize),
}

impl Treatment {
    /// Whether a row's value has a field for the column.
    pub(crate) const fn is_captured(self) -> bool {
        matches!(self, Self::Masked(_) | Self::Published)
    }

    pub(crate) const fn mask(self) -> Option<Mask> {
        if let Self::Masked(mask) = self { Some(mask) } else { None }
    }
}
