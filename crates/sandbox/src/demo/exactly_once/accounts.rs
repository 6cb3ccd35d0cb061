//! Transfers, the ledger entries that they cause, and the audit of the resulting balances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

const ACCOUNTS: [&str; 5] = ["alice", "bob", "carol", "dave", "erin"];
const OPENING_BALANCE: i64 = 100_000;

#[derive(Debug, Serialize, Deserialize)]
pub struct Transfer {
    pub id: usize,
    from: String,
    to: String,
    amount: i64,
}

/// One side of a transfer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    transfer: usize,
    pub account: String,
    amount: i64,
}

impl Transfer {
    /// Up to 100 between two different accounts.
    pub fn new(id: usize, [from, distance, amount]: [u8; 3]) -> Self {
        let from = usize::from(from) % ACCOUNTS.len();
        let to = (from + 1 + usize::from(distance) % (ACCOUNTS.len() - 1)) % ACCOUNTS.len();
        Self { id, from: ACCOUNTS[from].to_owned(), to: ACCOUNTS[to].to_owned(), amount: 1 + i64::from(amount % 100) }
    }

    pub fn debit(&self) -> Entry {
        Entry { transfer: self.id, account: self.from.clone(), amount: -self.amount }
    }

    pub fn credit(&self) -> Entry {
        Entry { transfer: self.id, account: self.to.clone(), amount: self.amount }
    }
}

/// Compares entries as well as balances, since two errors can cancel out in a balance.
#[derive(Debug)]
pub struct Audit {
    /// Each account with its expected and its actual balance.
    pub balances: [(&'static str, i64, i64); ACCOUNTS.len()],
    pub missing_entries: i64,
    pub extra_entries: i64,
}

impl Audit {
    pub fn new(transfers: &[Transfer], ledger: &[Entry]) -> Self {
        let expected: Vec<Entry> =
            transfers.iter().flat_map(|transfer| [transfer.debit(), transfer.credit()]).collect();
        let mut surplus: BTreeMap<&Entry, i64> = expected.iter().map(|entry| (entry, -1)).collect();
        ledger.iter().for_each(|entry| *surplus.entry(entry).or_default() += 1);
        Self {
            balances: ACCOUNTS.map(|account| (account, balance(account, &expected), balance(account, ledger))),
            missing_entries: surplus.values().map(|&count| (-count).max(0)).sum(),
            extra_entries: surplus.values().map(|&count| count.max(0)).sum(),
        }
    }

    pub const fn is_exact(&self) -> bool {
        self.missing_entries == 0 && self.extra_entries == 0
    }
}

fn balance(account: &str, entries: &[Entry]) -> i64 {
    OPENING_BALANCE + entries.iter().filter(|entry| entry.account == account).map(|entry| entry.amount).sum::<i64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_cancel_out_still_fail_the_audit() {
        let transfers = [0, 1].map(|id| Transfer::new(id, [0, 0, 9]));
        let [first, second] = &transfers;
        assert!(Audit::new(&transfers, &[first.debit(), second.debit(), first.credit(), second.credit()]).is_exact());
        let audit = Audit::new(&transfers, &[first.debit(), first.debit(), first.credit(), second.credit()]);
        assert_eq!(audit.balances[..2], [("alice", 99_980, 99_980), ("bob", 100_020, 100_020)]);
        assert_eq!((audit.missing_entries, audit.extra_entries, audit.is_exact()), (1, 1, false));
    }
}
