//! The manual's recipe for a locked bucket, on MinIO.

mod slow {
    use crate::backups::{IDENTITY, RECIPIENT, back_up, done, fails};
    use crate::bed::{Bed, holdfast, until};
    use crate::minio::{self, Vault, recipe};
    use crate::restores::{destroy, restore};
    use crate::settings::append;
    use crate::site::{Site, edit};
    use serde_json::Value;
    use std::fs;

    const MANUAL: (&str, &str) = ("backups.md", "### Against ransomware");

    impl Vault {
        /// Returns the name and the version of each file.
        fn files(&self) -> Vec<(String, String)> {
            let listed = done(&self.sh("mc ls --recursive --versions --json vault/backups"));
            let all =
                listed.lines().map(|line| line.parse::<Value>().unwrap()).filter(|one| one["isDeleteMarker"] != true);
            all.map(|one| ["key", "versionId"].map(|member| one[member].as_str().unwrap().to_owned()).into()).collect()
        }

        async fn site(&self) -> Site {
            let configure = |bed: &Bed| {
                let credentials = bed.path("s3.credentials");
                fs::write(&credentials, minio::credentials()).unwrap();
                fs::write(bed.path("backup.key"), IDENTITY).unwrap();
                let bucket = format!("{{ endpoint = 'http://{}', credentials = {credentials:?} }}", self.address);
                let section =
                    format!("\n[backup]\nto = 's3://backups/main'\nrecipients = [{RECIPIENT:?}]\nbucket = {bucket}\n");
                append(&bed.config("eu-1"), &section);
            };
            Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", "1"], configure).await, &["eu"]).await
        }
    }

    async fn status(site: &Site, what: &str, fits: impl Fn(&str) -> bool) {
        until(what, async || fits(&done(&site.run("backups status"))).then_some(())).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_backups_behind_delete_markers_are_restored_and_continued() {
        let vault = Vault::start(MANUAL).await;
        let mut site = vault.site().await;
        site.write("eu-1", "first").await;
        back_up(&site.bed, &site.admin);
        destroy(&mut site.bed, "eu-1");
        let (name, version) = &vault.files()[0];
        assert!(!vault.sh(&format!("mc rm --version-id {version} node/backups/{name}")).status.success());
        let held = vault
            .sh(&format!("mc retention set COMPLIANCE 100y node/backups/{name}; mc stat --json vault/backups/{name}"));
        assert!(!held.status.success(), "{}", done(&held));
        done(&vault.sh("mc rm --recursive --force node/backups/main"));
        assert_eq!(done(&vault.sh("mc ls --recursive vault/backups")), "");

        for name in ["second", "third"] {
            done(&restore(&site.bed, "eu-1", &[]));
            site.bed.restart("eu-1").await;
            site.has("eu-1", "first").await;
            let list = || done(&holdfast(&["backups", "list", "--config", &site.bed.config("eu-1")]));
            until("a new chain follows the hidden one", async || list().contains("after a gap").then_some(())).await;
            site.write("eu-1", name).await;
            destroy(&mut site.bed, "eu-1");
        }
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn minio_a_full_backup_locks_the_files_of_older_recordings_again_or_says_that_it_cannot() {
        let vault = Vault::start(MANUAL).await;
        // Files that were uploaded without a lock stand for those whose lock has ended.
        done(&vault.sh("mc retention clear --default vault/backups"));
        let mut site = vault.site().await;
        done(&site.run("controls setup"));
        site.write("eu-1", "old").await;
        back_up(&site.bed, &site.admin);
        let old = vault.files();
        assert!(old.iter().any(|(name, _)| name.contains(".recordings/")));
        done(&vault.sh("mc retention set --default COMPLIANCE 42d vault/backups"));

        let policy = vault.folder.path().join("policy.json").display().to_string();
        edit(&policy, r#""s3:GetObjectRetention", "s3:PutObjectRetention""#, r#""s3:GetObjectRetention""#);
        done(&vault.sh("mc admin policy create vault holdfast policy.json"));
        done(&site.run("backups create --full"));
        status(&site, "the failure is shown", |said| said.contains("locks of files are not extended")).await;

        fs::write(&policy, recipe(MANUAL, "json")).unwrap();
        done(&vault.sh("mc admin policy create vault holdfast policy.json"));
        done(&site.run("backups create --full"));
        status(&site, "the locks are checked", |said| said.contains("lock: 42 days") && !said.contains("object locks"))
            .await;
        for (name, version) in old {
            fails(&vault.sh(&format!("mc rm --version-id {version} vault/backups/{name}")), "WORM");
        }
        site.bed.kill("eu-1");
    }
}
