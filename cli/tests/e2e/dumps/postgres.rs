//! Tests the guide's recipe for PostgreSQL.

use super::recipe::Recipe;

const SERVICE: &str = r#"
    user: postgres
    environment: {PATH: "/usr/lib/postgresql/15/bin:/bin", PGDATA: /var/lib/postgresql/data/db}
    command:
      - sh
      - -ec
      - initdb --no-sync; echo "CREATE DATABASE $$POSTGRES_DB" | postgres --single -F; exec postgres -F
"#;

#[test]
fn dump_under_writes_is_consistent_and_replaces_the_database() {
    let recipe = Recipe {
        heading: "PostgreSQL",
        rootfs: "postgres",
        image: "postgres:17",
        service: SERVICE,
        client: "psql -h 127.0.0.1 -qAt -v ON_ERROR_STOP=1 shop",
        fill: "CREATE TABLE filler AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n;",
    };
    recipe.check();
}
