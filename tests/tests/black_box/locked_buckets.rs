//! The manual's recipe for a locked bucket, on MinIO.

mod slow {
    use crate::backups::{IDENTITY, RECIPIENT, back_up, done, fails};
    use crate::bed::{Bed, holdfast, until};
    use crate::restores::{destroy, restore};
    use crate::settings::append;
    use crate::site::{Site, edit};
    use serde_json::Value;
    use std::fs;
    use std::net::TcpListener;
    use std::process::{Child, Command, Output, Stdio};
    use tempfile::TempDir;

    const SECRET: &str = "secret-of-the-nodes";
    const MANUAL: &str = "../docs/operate/backups.md";

    struct Vault {
        server: Child,
        address: String,
        folder: TempDir,
    }

    impl Drop for Vault {
        fn drop(&mut self) {
            let _ = self.server.kill().and_then(|()| self.server.wait());
        }
    }

    fn tools() -> String {
        std::env::var("HOLDFAST_MINIO").expect("HOLDFAST_MINIO names the folder of minio and mc, as by ./dev test slow")
    }

    /// Returns the first block of code in a language in the manual's section on ransomware.
    fn recipe(language: &str) -> String {
        let manual = fs::read_to_string(MANUAL).unwrap();
        let section = manual.split_once("### Against ransomware").unwrap().1;
        section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.to_owned()
    }

    impl Vault {
        async fn start() -> Self {
            let folder = TempDir::new().unwrap();
            let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
            let mut server = Command::new(format!("{}/minio", tools()));
            server.args(["server", "--address", &address]).arg(folder.path().join("data")).env("HOME", folder.path());
            server.envs([("MINIO_ROOT_USER", "root"), ("MINIO_ROOT_PASSWORD", "secret-of-root")]);
            server
                .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            let vault = Self { server: server.spawn().unwrap(), address, folder };
            until("MinIO runs", async || vault.sh("mc ls vault").status.success().then_some(())).await;
            fs::write(vault.folder.path().join("policy.json"), recipe("json")).unwrap();
            done(&vault.sh(&recipe("sh")));
            vault
        }

        /// Runs a script in which `vault` is the server for its administrator, and `node` for the nodes.
        fn sh(&self, script: &str) -> Output {
            let mut shell = Command::new("sh");
            shell.args(["-ec", script]).current_dir(self.folder.path()).env("HOME", self.folder.path());
            shell.env("PATH", format!("{}:{}", tools(), std::env::var("PATH").unwrap())).env("SECRET", SECRET);
            shell.env("MC_HOST_vault", format!("http://root:secret-of-root@{}", self.address));
            shell.env("MC_HOST_node", format!("http://holdfast:{SECRET}@{}", self.address)).output().unwrap()
        }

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
                fs::write(&credentials, format!("aws_access_key_id = holdfast\naws_secret_access_key = {SECRET}\n"))
                    .unwrap();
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
        let vault = Vault::start().await;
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
        let vault = Vault::start().await;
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

        fs::write(&policy, recipe("json")).unwrap();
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
