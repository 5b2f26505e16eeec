//! The control plane, the audit log and the cluster of the fake core.

use super::Fake;
use super::views::*;
use api::types::*;
use api::{Answer, Problem};
use bytes::Bytes;
use identity::Session;
use std::time::Duration;

#[async_trait::async_trait]
impl api::core::Admin for Fake {
    async fn create_tenant(&self, _: &Caller, _: &Session, request: NewTenant) -> Answer<TenantView> {
        self.trip()?;
        Ok(tenant(&request.name))
    }
    async fn tenants(&self, _: &Caller, _: &Session) -> Answer<TenantList> {
        self.trip()?;
        Ok(TenantList { tenants: vec![tenant("acme")] })
    }
    async fn tenant(&self, _: &Caller, _: &Session, name: &str) -> Answer<TenantView> {
        self.tenant_exists(name)?;
        Ok(tenant(name))
    }
    async fn change_tenant(&self, _: &Caller, _: &Session, name: &str, changes: TenantChanges) -> Answer<TenantView> {
        self.tenant_exists(name)?;
        Ok(TenantView { quota: changes.quota.unwrap_or_default(), ..tenant(name) })
    }
    async fn create_user(&self, _: &Caller, _: &Session, request: NewUser) -> Answer<CreatedUser> {
        self.trip()?;
        Ok(CreatedUser { user: user(&request.login), totp_uri: Some("otpauth://totp/x".into()) })
    }
    async fn users(&self, _: &Caller, _: &Session) -> Answer<UserList> {
        self.trip()?;
        Ok(UserList { users: vec![user("alice")] })
    }
    async fn change_user(&self, _: &Caller, _: &Session, login: &str, _: UserChanges) -> Answer<CreatedUser> {
        self.trip()?;
        Ok(CreatedUser { user: user(login), totp_uri: None })
    }
    async fn drop_table(&self, _: &Caller, _: &Session, tenant: &str, _: &str) -> Answer<()> {
        self.tenant_exists(tenant)
    }
    async fn restore_table(&self, _: &Caller, _: &Session, tenant: &str, name: &str) -> Answer<TableView> {
        self.tenant_exists(tenant)?;
        Ok(table(name))
    }
    async fn copy_table(&self, _: &Caller, _: &Session, tenant: &str, name: &str, copy: NewCopy) -> Answer<TableCopy> {
        self.tenant_exists(tenant)?;
        Ok(TableCopy { name: copy.name, from: Some(name.into()), records: None })
    }
    async fn create_table(&self, _: &Caller, _: &Session, tenant: &str, request: NewTable) -> Answer<TableView> {
        self.tenant_exists(tenant)?;
        Ok(TableView { fields: request.fields, ..table(&request.name) })
    }
    async fn change_table(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        name: &str,
        changes: TableChanges,
    ) -> Answer<TableView> {
        self.tenant_exists(tenant)?;
        Ok(TableView { fields: changes.add_fields, ..table(name) })
    }
    async fn tables(&self, _: &Caller, _: &Session, tenant: &str) -> Answer<TableList> {
        self.tenant_exists(tenant)?;
        Ok(TableList { tables: vec![table("calls")], dropped: vec![], copying: vec![] })
    }
    async fn table(&self, _: &Caller, _: &Session, tenant: &str, name: &str) -> Answer<TableView> {
        self.tenant_exists(tenant)?;
        Ok(table(name))
    }
}

#[async_trait::async_trait]
impl api::core::Cluster for Fake {
    async fn cluster_metrics(&self, _: &Caller, _: &Session, _: u64) -> Answer<ClusterMetrics> {
        self.trip().map(|()| ClusterMetrics::default())
    }
    async fn cluster_status(&self, _: &Caller, _: &Session) -> Answer<ClusterStatus> {
        self.trip()?;
        Ok(cluster_status())
    }
    async fn convergence(&self, _: &Caller, _: &Session) -> Answer<Convergence> {
        self.trip()?;
        Ok(Convergence { region: "eu".into(), partitions: vec![] })
    }
    async fn backups(&self, _: &Caller, _: &Session) -> Answer<Backups> {
        let classes = vec![BackupClass { class: 2, name: "business".into(), recovery_point_seconds: 300, tenants: 1 }];
        let last = Some(LastBackup { number: 7, moment_ms: 1, full_ms: 1, bytes: 1 });
        Ok(Backups {
            region: "eu".into(),
            to: Some("/backups".into()),
            signer: "key".into(),
            every_seconds: 150,
            full_every_days: 7,
            keep_days: 35,
            classes,
            last,
            ..Backups::default()
        })
    }
    async fn back_up(&self, caller: &Caller, session: &Session, _: bool) -> Answer<Backups> {
        self.backups(caller, session).await
    }
}

#[async_trait::async_trait]
impl api::core::Audit for Fake {
    async fn audit_proof(&self, _: &Caller, _: &Session, _: &str, _: u64) -> Answer<AuditProof> {
        self.trip().and(Err(Problem::not_found("entry")))
    }
    async fn audit_entries(&self, _: &Caller, _: &Session, _: &AuditFilter) -> Answer<AuditList> {
        self.trip()?;
        let entry = AuditEntry { log: "eu-0".into(), index: 0, event: serde_json::json!({}), detail: None };
        Ok(AuditList { entries: vec![entry], next: None })
    }
    async fn audit_logs(&self, _: &Caller, _: &Session) -> Answer<AuditLogs> {
        self.trip()?;
        Ok(AuditLogs { logs: vec![] })
    }
    async fn audit_log_file(&self, _: &Caller, _: &Session, log: &str, file: LogFile) -> Answer<Bytes> {
        self.trip()?;
        if log != "eu-0" {
            return Err(Problem::not_found("log"));
        }
        Ok(match file {
            LogFile::Checkpoint => Bytes::from_static(b"holdfast/c/eu/0\n"),
            LogFile::Tile(tile) => Bytes::from(tile.to_string()),
        })
    }
    async fn audit_verify(&self, _: &Caller, _: &Session, wait: Option<Duration>) -> Answer<AuditVerification> {
        self.trip()?;
        let complete = wait != Some(Duration::ZERO);
        Ok(AuditVerification { verified: complete, complete, logs: vec![] })
    }
}

#[async_trait::async_trait]
impl api::core::Retention for Fake {
    async fn retention(&self, _: &Caller, _: &Session) -> Answer<RetentionView> {
        self.trip()?;
        let changes =
            LogRetention { name: "changes".into(), seconds: 86400, default_seconds: 86400, least_seconds: 3600 };
        let table = TableRetention { tenant: "acme".into(), table: "calls".into(), days: Some(365), seconds: None };
        let hold = LegalHold { tenant: "acme".into(), reason: Some("file 7".into()) };
        Ok(RetentionView { logs: vec![changes], tables: vec![table], holds: vec![hold] })
    }
    async fn change_retention(&self, caller: &Caller, session: &Session, _: RetentionChanges) -> Answer<RetentionView> {
        self.retention(caller, session).await
    }
}

fn secret(name: &str) -> NewSecret {
    let program = ProgramView {
        name: name.into(),
        tenant: None,
        owner: "ada".into(),
        owner_disabled: false,
        grants: Vec::new(),
        expires_ms: 2,
        secret_expires_ms: 1,
        networks: Vec::new(),
        disabled: false,
    };
    NewSecret { program, secret: "hfp_x_y".into() }
}

#[async_trait::async_trait]
impl api::core::Programs for Fake {
    async fn create_program(&self, _: &Caller, _: &Session, request: NewProgram) -> Answer<NewSecret> {
        self.trip()?;
        Ok(secret(&request.name))
    }
    async fn programs(&self, _: &Caller, _: &Session) -> Answer<ProgramList> {
        self.trip()?;
        Ok(ProgramList { programs: vec![secret("billing").program] })
    }
    async fn change_program(&self, _: &Caller, _: &Session, name: &str, _: ProgramChanges) -> Answer<ProgramView> {
        self.trip()?;
        Ok(secret(name).program)
    }
    async fn rotate_secret(&self, _: &Caller, _: &Session, name: &str) -> Answer<NewSecret> {
        self.trip()?;
        Ok(secret(name))
    }
}

fn access() -> AccessView {
    AccessView {
        id: 1,
        login: "ann".into(),
        person: "Ann".into(),
        group: "support".into(),
        purpose: "support".into(),
        why: "I join".into(),
        until_ms: 9,
        emergency: false,
        roles: Vec::new(),
        revision: 1,
        stage: "submitted".into(),
        hash: "00".repeat(32),
        waits_for_you: false,
        review_due_ms: None,
        used_ms: None,
        unused: false,
        steps: Vec::new(),
    }
}

fn person() -> AccessPerson {
    AccessPerson {
        login: "ann".into(),
        person: "Ann".into(),
        superior: None,
        attested: Default::default(),
        direct_roles: Vec::new(),
        reviewed_ms: None,
    }
}

#[async_trait::async_trait]
impl api::core::Access for Fake {
    async fn access_concept(&self, _: &Caller, _: &Session) -> Answer<ConceptView> {
        self.trip()?;
        Ok(ConceptView::default())
    }
    async fn set_access_concept(&self, _: &Caller, _: &Session, concept: ConceptView) -> Answer<ConceptView> {
        self.trip()?;
        Ok(concept)
    }
    async fn request_access(&self, _: &Caller, _: &Session, wish: AccessWish) -> Answer<AccessView> {
        self.trip()?;
        Ok(AccessView { group: wish.group, ..access() })
    }
    async fn accesses(&self, _: &Caller, _: &Session, _: AccessOf) -> Answer<AccessList> {
        self.trip()?;
        Ok(AccessList { accesses: vec![access()] })
    }
    async fn access(&self, _: &Caller, _: &Session, id: u64) -> Answer<AccessView> {
        self.trip()?;
        Ok(AccessView { id, ..access() })
    }
    async fn edit_access(&self, _: &Caller, _: &Session, id: u64, wish: AccessWish) -> Answer<AccessView> {
        self.trip()?;
        Ok(AccessView { id, group: wish.group, ..access() })
    }
    async fn act_on_access(&self, _: &Caller, _: &Session, id: u64, _: AccessAct) -> Answer<AccessView> {
        self.trip()?;
        Ok(AccessView { id, ..access() })
    }
    async fn log_review(&self, _: &Caller, _: &Session, kind: LogKind, _: Option<u64>) -> Answer<LogReview> {
        self.trip()?;
        Ok(review(kind))
    }
    async fn sign_log_review(&self, _: &Caller, _: &Session, kind: LogKind, _: SignLogReview) -> Answer<LogReview> {
        self.trip()?;
        Ok(review(kind))
    }
    async fn access_people(&self, _: &Caller, _: &Session) -> Answer<AccessPeople> {
        self.trip()?;
        Ok(AccessPeople { people: vec![person()] })
    }
    async fn change_access_person(
        &self,
        _: &Caller,
        _: &Session,
        login: &str,
        _: AccessPersonChanges,
    ) -> Answer<AccessPerson> {
        self.trip()?;
        Ok(AccessPerson { login: login.into(), ..person() })
    }
}

fn review(kind: LogKind) -> LogReview {
    LogReview {
        kind,
        region: "eu".into(),
        from_ms: 0,
        until_ms: 1,
        due_ms: 2,
        items: Vec::new(),
        others: 0,
        cut: false,
        hash: "00".repeat(32),
    }
}

#[async_trait::async_trait]
impl api::core::Erasures for Fake {
    async fn delete_tenant(&self, _: &Caller, _: &Session, tenant: &str) -> Answer<ErasureView> {
        self.tenant_exists(tenant)?;
        Ok(erasure(tenant, true))
    }
    async fn restore_tenant(&self, _: &Caller, _: &Session, name: &str) -> Answer<TenantView> {
        self.tenant_exists(name)?;
        Ok(tenant(name))
    }
    async fn erase(&self, _: &Caller, _: &Session, tenant: &str, _: NewErasure) -> Answer<ErasureView> {
        self.tenant_exists(tenant)?;
        Ok(erasure(tenant, false))
    }
    async fn erasures(&self, _: &Caller, _: &Session) -> Answer<ErasureList> {
        self.trip()?;
        Ok(ErasureList { erasures: vec![erasure("acme", true)] })
    }
}

#[async_trait::async_trait]
impl api::core::Keys for Fake {
    async fn rotate_keys(&self, _: &Caller, _: &Session, request: NewRotation) -> Answer<RotationView> {
        self.trip()?;
        Ok(rotation(request.destroy))
    }
    async fn rotations(&self, _: &Caller, _: &Session) -> Answer<RotationList> {
        self.trip()?;
        Ok(RotationList { rotations: vec![rotation(true)] })
    }
}
