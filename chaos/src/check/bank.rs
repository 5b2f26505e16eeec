//! Checks that transfers are atomic: no page shows part of one, and in the end each was applied once or not at all.

use super::Finding;
use crate::history::OperationOutcome;
use std::collections::{BTreeMap, BTreeSet};

/// Balances by account.
pub type Balances = BTreeMap<String, i64>;

/// A transaction that moves an amount from one account to another, and creates a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The key of the receipt, used once.
    pub receipt: String,
    /// The number on the receipt, which a unique index may guard.
    pub serial: u64,
    /// The account that pays.
    pub from: String,
    /// The account that is paid.
    pub to: String,
    pub amount: i64,
    /// The outcome, as the client knows it.
    pub outcome: OperationOutcome,
}

/// All balances, as one response returned them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancePage {
    /// The node that responded.
    pub node: String,
    pub balances: Balances,
}

/// The final state of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Books {
    pub balances: Balances,
    /// The keys of the receipts.
    pub receipts: BTreeSet<String>,
}

/// Checks that every page has all accounts, with the sum that they had when they were opened.
pub fn check_pages(opening: &Balances, pages: &[BalancePage]) -> Finding {
    let mut finding = Finding::new("each page has the whole sum");
    let total: i64 = opening.values().sum();
    for BalancePage { node, balances } in pages {
        finding.examined += 1;
        let sum: i64 = balances.values().sum();
        if sum != total || !balances.keys().eq(opening.keys()) {
            finding.add_violation(|| format!("{node} showed {sum} in {} accounts, instead of {total}", balances.len()));
        }
    }
    finding
}

/// Checks each region's receipts against the outcomes, and its balances against its receipts.
pub fn check_books(opening: &Balances, transfers: &[Transfer], books_by_region: &BTreeMap<String, Books>) -> Finding {
    let mut finding = Finding::new("each transfer counts once or not at all");
    for (region, books) in books_by_region {
        let mut balances = opening.clone();
        let mut unmatched_receipts = books.receipts.clone();
        for Transfer { receipt, from, to, amount, outcome, .. } in transfers {
            finding.examined += 1;
            let is_applied = unmatched_receipts.remove(receipt);
            if is_applied {
                *balances.entry(from.clone()).or_default() -= amount;
                *balances.entry(to.clone()).or_default() += amount;
            }
            match (outcome, is_applied) {
                (OperationOutcome::Ok, false) => {
                    finding.add_violation(|| format!("{receipt} was acknowledged and is not in {region}"))
                }
                (OperationOutcome::Failed, true) => {
                    finding.add_violation(|| format!("{receipt} was refused and is in {region}"))
                }
                _ => {}
            }
        }
        if !unmatched_receipts.is_empty() {
            finding.add_violation(|| format!("{region} has receipts that nobody wrote: {unmatched_receipts:?}"));
        }
        if balances != books.balances {
            finding.add_violation(|| format!("{region} has {:?}, and its receipts give {balances:?}", books.balances));
        }
    }
    finding
}

/// Checks that no balance was below zero, and that no two receipts have the same number.
pub fn check_constraints(
    transfers: &[Transfer],
    pages: &[BalancePage],
    books_by_region: &BTreeMap<String, Books>,
) -> Finding {
    let mut finding = Finding::new("no account overdrawn, no number used twice");
    let final_balances = books_by_region.iter().map(|(region, books)| (region, &books.balances));
    for (source, balances) in pages.iter().map(|page| (&page.node, &page.balances)).chain(final_balances) {
        for (account, balance) in balances.iter().filter(|(_, balance)| **balance < 0) {
            finding.add_violation(|| format!("{source} showed {balance} for {account}"));
        }
    }
    for (region, books) in books_by_region {
        let mut serials = BTreeSet::new();
        for transfer in transfers.iter().filter(|transfer| books.receipts.contains(&transfer.receipt)) {
            finding.examined += 1;
            if !serials.insert(transfer.serial) {
                finding.add_violation(|| format!("{region} has two receipts with the number {}", transfer.serial));
            }
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::*;

    fn balances(a: i64, b: i64) -> Balances {
        Balances::from([("a".into(), a), ("b".into(), b)])
    }
    fn page(balances: Balances) -> BalancePage {
        BalancePage { node: "eu-1".into(), balances }
    }
    fn transfer(receipt: &str, amount: i64, outcome: OperationOutcome) -> Transfer {
        Transfer { receipt: receipt.into(), serial: 1, from: "a".into(), to: "b".into(), amount, outcome }
    }
    fn books(balances: Balances, receipts: &[&str]) -> BTreeMap<String, Books> {
        let receipts = receipts.iter().map(|key| (*key).to_owned()).collect();
        BTreeMap::from([("eu".into(), Books { balances, receipts })])
    }

    #[test]
    fn bank_checker_detects_balances_with_wrong_total() {
        let holds =
            |page_balances| check_pages(&balances(10, 10), &[page(balances(10, 10)), page(page_balances)]).holds();
        assert!(holds(balances(7, 13)));
        assert!(!holds(balances(7, 10)), "half a transfer");
        assert!(!holds(Balances::from([("a".into(), 20)])), "an account is missing");
    }

    #[test]
    fn bank_checker_compares_final_balances_with_transfer_outcomes() {
        let transfers = [
            transfer("ok", 1, OperationOutcome::Ok),
            transfer("open", 2, OperationOutcome::Unknown),
            transfer("no", 4, OperationOutcome::Failed),
        ];
        let holds =
            |a, b, receipts| check_books(&balances(10, 10), &transfers, &books(balances(a, b), receipts)).holds();
        assert!(holds(9, 11, &["ok"]) && holds(7, 13, &["ok", "open"]));
        assert!(!holds(10, 10, &[]), "lost");
        assert!(!holds(8, 12, &["ok"]), "counted twice, though the sum is right");
        assert!(!holds(9, 10, &["ok"]), "a wrong sum");
        assert!(!holds(5, 15, &["ok", "no"]), "refused");
        assert!(!holds(9, 11, &["ok", "ghost"]), "a receipt without a transfer");
    }

    #[test]
    fn bank_checker_detects_overdraft_and_duplicate_serial_number() {
        let transfers = [transfer("one", 1, OperationOutcome::Ok), transfer("two", 1, OperationOutcome::Unknown)];
        let holds = |page_balances, final_balances, receipts| {
            check_constraints(&transfers, &[page(page_balances)], &books(final_balances, receipts)).holds()
        };
        assert!(holds(balances(0, 2), balances(0, 2), &["one"]));
        assert!(!holds(balances(-1, 3), balances(0, 2), &["one"]));
        assert!(!holds(balances(0, 2), balances(-1, 3), &["one"]));
        assert!(!holds(balances(0, 2), balances(0, 2), &["one", "two"]));
    }
}
