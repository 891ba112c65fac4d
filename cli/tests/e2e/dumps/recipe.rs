//! Runs a recipe of docs/guides/database-backups.md while a client moves money between two accounts.

use std::process::Stdio;

use crate::backups::{ok, spawn};
use crate::support::{Node, cached_rootfs};

const GUIDE: &str = include_str!("../../../../docs/guides/database-backups.md");

/// The tables are dumped one after the other, so only a consistent dump keeps the sum of their balances.
const TRANSFER: &str = "BEGIN; UPDATE a SET balance = balance - 1; UPDATE z SET balance = balance + 1; COMMIT;";

/// A database that a section of the guide describes.
pub struct Recipe {
    pub heading: &'static str,
    /// The root file system, and the image's name in the guide.
    pub rootfs: &'static str,
    pub image: &'static str,
    /// The settings of the service that stand in for the official image's entrypoint.
    pub service: &'static str,
    /// A shell command that runs the statements on its standard input, and prints bare values.
    pub client: &'static str,
    /// Creates the table `filler` with the column `n` and 20,000 rows.
    pub fill: &'static str,
}

impl Recipe {
    pub fn check(&self) {
        let node = Node::start();
        node.ok(&["import", cached_rootfs(self.rootfs).to_str().unwrap(), self.image]);
        ok(&node, &format!("backup target create offsite {}/disk", node.files().display()));
        let compose = self.write_project(&node);

        self.up(&node, &compose);
        for account in ["a", "z"] {
            self.sql(&node, &format!("CREATE TABLE {account} (balance int); INSERT INTO {account} VALUES (0);"));
        }
        self.sql(&node, self.fill);
        self.sql(&node, "CREATE DATABASE other; CREATE ROLE clerk; GRANT SELECT ON filler TO clerk;");

        let transfers = format!("while [ ! -e /tmp/stop ]; do echo '{TRANSFER}'; usleep 2000; done | {}", self.client);
        let mut writer = node.orca_command(&["exec", "shop-db-1", "sh", "-c", &transfers]);
        let mut writer = writer.stdout(Stdio::null()).spawn().unwrap();
        node.wait_for("the client writes", || self.sql(&node, "SELECT balance FROM z;") != "0");
        let backup = ok(&node, "backup create shop_data");
        ok(&node, "exec shop-db-1 touch /tmp/stop");
        assert!(writer.wait().unwrap().success());

        let restore = format!("backup restore --backup {backup} shop_data");
        self.sql(&node, "DELETE FROM filler; CREATE TABLE later (n int);");
        ok(&node, &restore);
        self.check_rows(&node);
        assert_eq!(self.try_sql(&node, "SELECT count(*) FROM later;"), None);

        ok(&node, &format!("{compose} down -v -t 0"));
        node.wait_for("the volume is created", || {
            assert!(!spawn(&node, &restore).wait().unwrap().success());
            ok(&node, "volume ls -q").contains("shop_data")
        });
        self.up(&node, &compose);
        ok(&node, &restore);
        self.check_rows(&node);
        self.sql(&node, "DROP DATABASE other; REVOKE SELECT ON filler FROM clerk; DROP ROLE clerk;");
    }

    /// Returns the beginning of the project's commands.
    fn write_project(&self, node: &Node) -> String {
        let section = GUIDE.split_once(&format!("## {}\n", self.heading)).unwrap().1;
        let example = section.split("```").nth(1).unwrap().trim_start_matches("yaml");

        node.file("db_password", "tiger\n");
        let guide = node.file("compose.yml", example);
        let entrypoint = node.file("override.yml", &format!("services:\n  db:{}", self.service));
        format!("compose -p shop -f {} -f {}", guide.display(), entrypoint.display())
    }

    fn up(&self, node: &Node, compose: &str) {
        ok(node, &format!("{compose} up -d"));
        node.wait_for("the database accepts connections", || self.try_sql(node, "SELECT 1;").is_some());
    }

    fn check_rows(&self, node: &Node) {
        assert_eq!(self.sql(node, "SELECT count(*) FROM filler;"), "20000");
        assert_eq!(self.sql(node, "SELECT a.balance + z.balance FROM a, z WHERE z.balance > 0;"), "0");
    }

    fn sql(&self, node: &Node, statements: &str) -> String {
        self.try_sql(node, statements).unwrap_or_else(|| panic!("failed: {statements}"))
    }

    fn try_sql(&self, node: &Node, statements: &str) -> Option<String> {
        let script = format!("echo \"$0\" | {}", self.client);
        let output = node.orca(&["exec", "shop-db-1", "sh", "-c", &script, statements]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}
