//! One change in an IncrementalAlterConfigs request.

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    Set {
        name: String,
        value: String,
    },
    Delete {
        name: String,
    },
    /// Adds to a list-typed config.
    Append {
        name: String,
        value: String,
    },
    /// Removes from a list-typed config.
    Subtract {
        name: String,
        value: String,
    },
}
