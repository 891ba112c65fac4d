//! Adds the registry credentials of a request to its change.

use std::collections::{BTreeMap, BTreeSet};

use api::image::Credentials;
use model::SecretData;
use oci::Reference;
use prost::Message;
use tonic::Status;

use crate::state::{Command, PullCredentials};

const CREDENTIALS_MAX_BYTES: usize = 16 << 10;

/// Returns `command`, followed by the commands that store credentials for the services that it declares.
pub fn with_credentials(command: Command, by_registry: &BTreeMap<String, Credentials>) -> Result<Vec<Command>, Status> {
    let declared = services_by_registry(&command);
    let mut commands = vec![command];

    for (registry, services) in declared {
        let Some(given) = by_registry.get(&registry) else { continue };
        if given.encoded_len() > CREDENTIALS_MAX_BYTES {
            return Err(Status::invalid_argument(format!(
                "the credentials for {registry} exceed {} KiB: use a shorter token, or omit --with-registry-auth",
                CREDENTIALS_MAX_BYTES >> 10
            )));
        }

        let data = SecretData::new(given.encode_to_vec());
        let credentials = PullCredentials { registry, data, ..PullCredentials::default() };
        commands.push(Command::SetPullCredentials { services, credentials });
    }
    Ok(commands)
}

/// Returns the names of the swarm services that `command` declares, by the registries of their images.
fn services_by_registry(command: &Command) -> BTreeMap<String, Vec<String>> {
    let specs = match command {
        Command::ApplyStack(apply) => apply.stack.services.as_slice(),
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => std::slice::from_ref(&**spec),
        _ => &[],
    };

    let mut names = BTreeMap::<String, Vec<String>>::new();
    for spec in specs.iter().filter(|spec| spec.is_swarm()) {
        let images = spec.container_images().filter_map(|image| image.parse::<Reference>().ok());
        for registry in BTreeSet::from_iter(images.map(|image| image.domain().to_owned())) {
            names.entry(registry).or_default().push(spec.name.clone());
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::IdSource;
    use crate::test_fixture::rolling;

    #[test]
    fn only_bounded_credentials_for_the_images_registry_are_stored() {
        let commands = |registry: &str, bytes: usize| {
            let create = Command::CreateService { spec: Box::new(rolling("web", |_| ())), ids: IdSource::new(1) };
            let given = Credentials { password: "x".repeat(bytes), ..Credentials::default() };
            with_credentials(create, &BTreeMap::from([(registry.to_owned(), given)])).ok().map(|all| all.len())
        };

        assert_eq!(commands("docker.io", 8), Some(2));
        assert_eq!(commands("other.test", 8), Some(1));
        assert_eq!(commands("docker.io", CREDENTIALS_MAX_BYTES), None);
    }
}
