//! Runs openraft's conformance suite on this crate's log and state machine.

use crate::log::LogStore;
use crate::state_machine::MachineAdapter;
use crate::test_machine::Journal;
use crate::types::TypeConfig;
use model::GroupId;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use storage::{Engine, MemoryEngine};

struct MemoryStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, MachineAdapter, MemoryEngine> for MemoryStoreBuilder {
    async fn build(&self) -> Result<(MemoryEngine, LogStore, MachineAdapter), StorageError<TypeConfig>> {
        let engine = MemoryEngine::auto_sync();
        let log = LogStore::open(GroupId::new(1), engine.log()).expect("an empty log opens");
        let (mut adapter, _) = MachineAdapter::open(Journal::open(&engine)).expect("an empty store opens");
        adapter.allows_gaps = true;
        Ok((engine, log, adapter))
    }
}

#[tokio::test]
async fn log_store_and_state_machine_pass_openraft_conformance_suite() {
    Suite::test_all(MemoryStoreBuilder).await.expect("the suite passes");
}
