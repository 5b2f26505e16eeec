//! Runs openraft's conformance suite on this crate's log and state machine.

use crate::log::LogStore;
use crate::state::StateMachine;
use crate::test_machine::Journal;
use crate::types::TypeConfig;
use model::GroupId;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use storage::{Engine, MemoryEngine};

struct Fresh;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, MemoryEngine> for Fresh {
    async fn build(&self) -> Result<(MemoryEngine, LogStore, StateMachine), StorageError<TypeConfig>> {
        let engine = MemoryEngine::auto_sync();
        let log = LogStore::open(GroupId::new(1), engine.log()).expect("an empty log opens");
        let (mut state, _) = StateMachine::open(Journal::open(&engine)).expect("an empty store opens");
        state.is_lenient = true;
        Ok((engine, log, state))
    }
}

#[tokio::test]
async fn our_log_and_state_machine_conform_to_openraft() {
    Suite::test_all(Fresh).await.expect("the suite passes");
}
