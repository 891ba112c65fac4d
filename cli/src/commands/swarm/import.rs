//! `orca swarm import ls|inspect|approve|rm`: reviews and approves, on a manager, the requests that nodes make with
//! `swarm join --import` (ADR 46).

use api::control::{ImportSummary, ListImportsRequest, SetImportApprovalRequest};
use model::Timestamp;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::table::Table;
use crate::output::{format, terminal};

/// Subcommands of `orca swarm import`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List imports that are pending, or approved and not yet used
    #[command(visible_alias = "list")]
    Ls {
        /// Only display IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// Show what an import would add to the cluster
    Inspect {
        /// The import's ID, as printed by `swarm join --import`
        id: String,
    },
    /// Show what an import would add to the cluster, and approve it for one use
    Approve {
        /// Do not prompt for confirmation
        #[arg(short, long)]
        yes: bool,
        /// The import's ID, as printed by `swarm join --import`
        id: String,
    },
    /// Discard an import request and revoke its approval
    #[command(visible_alias = "remove")]
    Rm {
        /// The import's ID
        id: String,
    },
}

/// Runs an `orca swarm import` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    let mut client = Client::connect(host).await?;
    match command {
        Command::Ls { quiet } => list(&mut client, quiet).await,
        Command::Inspect { id } => show(&mut client, &id).await,
        Command::Approve { yes, id } => approve(&mut client, id, yes).await,
        Command::Rm { id } => {
            client.control.set_import_approval(SetImportApprovalRequest { id: id.clone(), approved: false }).await?;
            format::write(&format!("{id}\n"))
        }
    }
}

fn status(import: &ImportSummary) -> &'static str {
    if import.approved { "approved" } else { "pending" }
}

async fn list(client: &mut Client, quiet: bool) -> Result<()> {
    let imports = client.control.list_imports(ListImportsRequest::default()).await?.into_inner().imports;
    if quiet {
        return format::write(&imports.iter().map(|import| format!("{}\n", import.id)).collect::<String>());
    }
    let mut table = Table::new(&["ID", "ADDRESS", "STATUS", "EXPIRES"]);
    for import in &imports {
        let expires = Timestamp(import.expires_at - import.expires_at % 1_000_000_000).to_rfc3339();
        table.row([import.id.clone(), import.address.clone(), status(import).to_owned(), expires]);
    }
    format::write(&table.render())
}

async fn show(client: &mut Client, id: &str) -> Result<()> {
    let imports = client.control.list_imports(ListImportsRequest { id: id.to_owned() }).await?.into_inner().imports;
    let import = imports.iter().find(|import| import.id == id);
    let import = import.ok_or_else(|| Error::NotFound { kind: "import", name: id.to_owned() })?;
    let mut text = format!("Import {id} ({})\n", status(import));
    if !import.address.is_empty() {
        text += &format!("Requested by a node that reports the address {}\n\n{}", import.address, import.description);
    }
    if !import.conflict.is_empty() {
        text += &format!("\nThe import will fail unless this conflict is resolved first: {}\n", import.conflict);
    }
    format::write(&text)
}

async fn approve(client: &mut Client, id: String, yes: bool) -> Result<()> {
    show(client, &id).await?;
    if !yes && !terminal::stdin_is_terminal() {
        let reason = "the import was not approved: there is no terminal to ask for confirmation; pass --yes to approve";
        return Err(Error::Declined(reason.into()));
    }
    if !yes && !terminal::confirm("\nApprove this import?")? {
        return Err(Error::Declined("the import was not approved".into()));
    }
    client.control.set_import_approval(SetImportApprovalRequest { id, approved: true }).await?;
    format::write("Approved for one use within 24 hours. Run `orca swarm join --import` on the node again.\n")
}
