//! The manual's recipe for a locked bucket, on MinIO.

mod slow {
    use crate::backups::{IDENTITY, RECIPIENT, back_up, expect_failure, expect_success};
    use crate::fixture::{Fixture, replace_in_file};
    use crate::harness::{TestCluster, holdfast, wait_until};
    use crate::minio::{self, MinioServer, manual_code_block};
    use crate::restores::{restore_region, wipe_node};
    use crate::settings::append_to_file;
    use serde_json::Value;
    use std::fs;

    const MANUAL_SECTION: (&str, &str) = ("backups.md", "### Against ransomware");

    impl MinioServer {
        /// Returns the name and the version of each file.
        fn file_versions(&self) -> Vec<(String, String)> {
            let listed = expect_success(&self.sh("mc ls --recursive --versions --json vault/backups"));
            let entries = listed
                .lines()
                .map(|line| line.parse::<Value>().unwrap())
                .filter(|entry| entry["isDeleteMarker"] != true);
            entries
                .map(|entry| ["key", "versionId"].map(|member| entry[member].as_str().unwrap().to_owned()).into())
                .collect()
        }

        async fn start_site(&self) -> Fixture {
            let configure = |cluster: &TestCluster| {
                let credentials = cluster.path("s3.credentials");
                fs::write(&credentials, minio::credentials()).unwrap();
                fs::write(cluster.path("backup.key"), IDENTITY).unwrap();
                let bucket = format!("{{ endpoint = 'http://{}', credentials = {credentials:?} }}", self.address);
                let section =
                    format!("\n[backup]\nto = 's3://backups/main'\nrecipients = [{RECIPIENT:?}]\nbucket = {bucket}\n");
                append_to_file(&cluster.config_path("eu-1"), &section);
            };
            Fixture::new(TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], configure).await, &["eu"])
                .await
        }
    }

    async fn wait_for_backup_status(fixture: &Fixture, condition: &str, predicate: impl Fn(&str) -> bool) {
        wait_until(condition, async || predicate(&expect_success(&fixture.run("backups status"))).then_some(())).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_restore_finds_backups_hidden_by_delete_markers() {
        let server = MinioServer::start(MANUAL_SECTION).await;
        let mut fixture = server.start_site().await;
        fixture.write_sample("eu-1", "first").await;
        back_up(&fixture.cluster, &fixture.admin);
        wipe_node(&mut fixture.cluster, "eu-1");
        let (name, version) = &server.file_versions()[0];
        assert!(!server.sh(&format!("mc rm --version-id {version} node/backups/{name}")).status.success());
        let long_lock = server
            .sh(&format!("mc retention set COMPLIANCE 100y node/backups/{name}; mc stat --json vault/backups/{name}"));
        assert!(!long_lock.status.success(), "{}", expect_success(&long_lock));
        expect_success(&server.sh("mc rm --recursive --force node/backups/main"));
        assert_eq!(expect_success(&server.sh("mc ls --recursive vault/backups")), "");

        for name in ["second", "third"] {
            expect_success(&restore_region(&fixture.cluster, "eu-1", &[]));
            fixture.cluster.restart("eu-1").await;
            fixture.wait_for_sample("eu-1", "first").await;
            let list =
                || expect_success(&holdfast(&["backups", "list", "--config", &fixture.cluster.config_path("eu-1")]));
            wait_until("a new chain follows the hidden one", async || list().contains("after a gap").then_some(()))
                .await;
            fixture.write_sample("eu-1", name).await;
            wipe_node(&mut fixture.cluster, "eu-1");
        }
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_full_backup_extends_object_locks_or_reports_failure() {
        let server = MinioServer::start(MANUAL_SECTION).await;
        // Files that were uploaded without a lock stand for those whose lock has ended.
        expect_success(&server.sh("mc retention clear --default vault/backups"));
        let mut fixture = server.start_site().await;
        expect_success(&fixture.run("controls setup"));
        fixture.write_sample("eu-1", "old").await;
        back_up(&fixture.cluster, &fixture.admin);
        let old = server.file_versions();
        assert!(old.iter().any(|(name, _)| name.contains(".recordings/")));
        expect_success(&server.sh("mc retention set --default COMPLIANCE 42d vault/backups"));

        let policy = server.folder.path().join("policy.json").display().to_string();
        replace_in_file(&policy, r#""s3:GetObjectRetention", "s3:PutObjectRetention""#, r#""s3:GetObjectRetention""#);
        expect_success(&server.sh("mc admin policy create vault holdfast policy.json"));
        expect_success(&fixture.run("backups create --full"));
        wait_for_backup_status(&fixture, "the failure is shown", |output| {
            output.contains("locks of files are not extended")
        })
        .await;

        fs::write(&policy, manual_code_block(MANUAL_SECTION, "json")).unwrap();
        expect_success(&server.sh("mc admin policy create vault holdfast policy.json"));
        expect_success(&fixture.run("backups create --full"));
        wait_for_backup_status(&fixture, "the locks are checked", |output| {
            output.contains("lock: 42 days") && !output.contains("object locks")
        })
        .await;
        for (name, version) in old {
            expect_failure(&server.sh(&format!("mc rm --version-id {version} vault/backups/{name}")), "WORM");
        }
        fixture.cluster.kill("eu-1");
    }
}
