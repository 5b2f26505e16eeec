//! No record is reached without a verified session, whatever token came along.

use api::types::{Caller, Precondition, RecordAt, WriteOptions};
use store::types::{Change, ReadOptions};

async fn read(records: &store::records::Records, caller: &Caller, at: &RecordAt) {
    let _ = records.get_record(caller, at, &ReadOptions::default()).await; //~ expected `&Who`, found `&Caller`
}

async fn delete(records: &store::records::Records, caller: &Caller, at: &RecordAt, options: &WriteOptions) {
    let _ = records.write_record(caller, at, Change::Delete, Precondition::Exists, options).await; //~ expected `&Who`
}
