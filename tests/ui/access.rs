//! No record is reached without a verified session, whatever token came along.

use api::types::{Caller, Precondition, RecordAt, WriteOptions};
use store::types::{RecordChange, ReadOptions};

async fn read(records: &store::records::Records, caller: &Caller, at: &RecordAt) {
    let _ = records.get_record(caller, at, &ReadOptions::default()).await; //~ expected `&Requester`, found `&Caller`
}

async fn delete(records: &store::records::Records, caller: &Caller, at: &RecordAt, options: &WriteOptions) {
    let _ = records.write_record(caller, at, RecordChange::Delete, Precondition::Exists, options).await; //~ expected `&Requester`
}
