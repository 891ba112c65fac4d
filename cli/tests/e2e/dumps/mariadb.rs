//! Tests the guide's recipe for MariaDB.

use super::recipe::Recipe;

const SERVICE: &str = r#"
    command:
      - sh
      - -ec
      - |
        mariadb-install-db --force --datadir=/var/lib/mysql --skip-test-db --auth-root-authentication-method=socket
        echo "CREATE DATABASE $$MARIADB_DATABASE;" >/tmp/init.sql
        echo "GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '$$(cat $$MARIADB_ROOT_PASSWORD_FILE)';" >>/tmp/init.sql
        echo "GRANT USAGE ON *.* TO root@'%' WITH GRANT OPTION;" >>/tmp/init.sql
        exec mariadbd --user=root --datadir=/var/lib/mysql --skip-name-resolve --init-file=/tmp/init.sql
"#;

#[test]
fn dump_under_writes_is_consistent_and_replaces_the_database() {
    let recipe = Recipe {
        heading: "MariaDB",
        rootfs: "mariadb",
        image: "mariadb:10.11",
        service: SERVICE,
        client: "MYSQL_PWD=tiger mariadb -h 127.0.0.1 -u root -N shop",
        fill: "CREATE TABLE filler AS SELECT seq AS n, md5(seq) AS hash FROM seq_1_to_20000;",
    };
    recipe.check();
}
