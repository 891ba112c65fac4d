//! Handlers for the certificates of routes and the ACME settings.

use api::control::{GetCertificateResponse, ListDnsZonesResponse, UpdateAcmeRequest, UpdateDnsZoneRequest};
use http::Uri;
use model::{RouteTls, SecretData, ServiceSpec};
use tonic::Status;

use crate::leader::certificates::plan::is_renewing;
use crate::raft::store::now;
use crate::routes::certificates::x509::check_replacement;
use crate::rules::apply::next_state;
use crate::state::certificates::{CertificateChange, DnsZone};
use crate::state::{Command, Entry, State};

const CA_MAX: usize = 256 << 10;

/// Validates new ACME settings.
pub fn update_command(UpdateAcmeRequest { directory, email, ca }: UpdateAcmeRequest) -> Result<Command, Status> {
    let check = |value: &Option<String>, is_valid: fn(&str) -> bool, message: &str| match value {
        Some(text) if !text.is_empty() && !is_valid(text) => Err(Status::invalid_argument(message)),
        _ => Ok(()),
    };
    check(&directory, is_directory, "the ACME directory must be an https:// URL without a username or password")?;
    check(&email, is_email, "the ACME email must be one address, such as admin@example.com")?;
    check(&ca, is_bundle, "the ACME CA file must contain PEM certificates and be at most 256 KiB")?;
    let ca = ca.as_deref().map(api::tls::certificates_only);
    Ok(Command::ChangeCertificates(CertificateChange::SetAcme { directory, email, ca }))
}

/// Validates the settings of a zone.
pub fn zone_command(UpdateDnsZoneRequest { name, zone }: UpdateDnsZoneRequest) -> Result<Command, Status> {
    let zone = zone.map(|zone| Box::new(DnsZone::from(zone)));
    if let Some(zone) = &zone {
        crate::leader::certificates::check_zone(&name, zone)
            .map_err(|reason| Status::invalid_argument(format!("invalid zone {name:?}: {reason}")))?;
    }
    Ok(Command::ChangeCertificates(CertificateChange::SetZone { name, zone }))
}

/// Returns the zones without their credentials.
pub fn list_zones(state: &State) -> ListDnsZonesResponse {
    let public = |zone: &DnsZone| DnsZone { credentials: SecretData::default(), ..zone.clone() };
    let zones = state.certificates.acme.zones.iter().map(|(name, zone)| (name.clone(), public(zone).into()));
    ListDnsZonesResponse { zones: zones.collect() }
}

fn is_directory(text: &str) -> bool {
    let is_https =
        |url: Uri| url.scheme_str() == Some("https") && url.authority().is_some_and(|it| !it.as_str().contains('@'));
    text.len() <= 2048 && text.parse().is_ok_and(is_https)
}

fn is_email(text: &str) -> bool {
    let is_part =
        |part: &str| !part.is_empty() && part.chars().all(|it| it.is_ascii_graphic() && !"@,?:<>".contains(it));
    text.len() <= 254 && text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain))
}

fn is_bundle(text: &str) -> bool {
    let first = || api::identity::certificate(&api::tls::certificates_only(text));
    text.len() <= CA_MAX && first().is_ok_and(|first| api::identity::not_after(&first).is_some())
}

pub fn get(state: &State, host: &str) -> Result<GetCertificateResponse, Status> {
    let status =
        state.certificate_status(host).ok_or_else(|| Status::not_found(format!("no such HTTPS host: {host}")))?;
    let is_renewing = state.certificates.hosts.get(host).is_some_and(|record| is_renewing(record));
    Ok(GetCertificateResponse { status: Some(status.into()), is_renewing })
}

/// Checks the certificates from secrets that `commands` declare or replace. That includes the routes of serving
/// revisions, which use the same secrets. `apply` does not check them, because managers with different versions of the
/// TLS library could disagree.
pub fn check_user_certificates(state: &State, commands: &[Command]) -> Result<(), Status> {
    let has_secrets = |spec: &&ServiceSpec| spec.routes.iter().any(|it| matches!(it.tls, RouteTls::Secrets { .. }));
    let specs = Vec::from_iter(commands.iter().flat_map(declared_services).filter(has_secrets));
    let has_files = |command: &Command| matches!(command, Command::ApplyStack(it) if !it.stack.secrets.is_empty());
    if specs.is_empty() && !(state.has_routes() && commands.iter().any(has_files)) {
        return Ok(());
    }

    // The proposal reports any other error.
    let Ok(Some((after, _))) = next_state(state, &Entry::new(now(), commands.to_vec())) else { return Ok(()) };
    for service in after.routed_services().filter(|service| !service.removing) {
        let spec = &service.spec;
        for route in service.claimed_routes() {
            let RouteTls::Secrets { certificate, key } = &route.tls else { continue };
            let is_declared = specs.iter().any(|it| it.name == spec.name && it.routes.contains(route));
            let is_replaced =
                |name: &str| state.secret_named(name).map(|it| it.id) != after.secret_named(name).map(|it| it.id);
            if !is_declared && !is_replaced(certificate) && !is_replaced(key) {
                continue;
            }

            let serving = state.host_credentials(&route.host).certificate;
            let check = |next| check_replacement(serving.as_ref(), &next, &route.host, now());
            if let Err(error) = after.new_user_certificate(certificate, key).and_then(check) {
                let advice =
                    if is_declared { "" } else { "; the route still serves, so give the new secrets other names" };
                let reason = format!("it cannot use the secrets {certificate} and {key}: {error}{advice}");
                let error = crate::state::ApplyError::Route { service: spec.name.clone(), route: route.name(), reason };
                return Err(super::to_status(&error.into()));
            }
        }
    }
    Ok(())
}

fn declared_services(command: &Command) -> &[ServiceSpec] {
    match command {
        Command::ApplyStack(apply) => &apply.stack.services,
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => std::slice::from_ref(&**spec),
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, rolling, secret, stack};

    /// Returns a release for `host`, whose certificate is in the secret `name`.
    fn release(host: &str, name: &str) -> model::Stack {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new([host.to_owned()]).unwrap().self_signed(&key).unwrap();
        let tls = RouteTls::Secrets { certificate: name.into(), key: name.into() };

        let mut web = rolling("web", |_| ());
        web.container.image = host.into();
        web.routes = vec![model::RouteSpec { target: 80, tls, ..model::RouteSpec::named(host) }];
        model::Stack { secrets: vec![secret(name, &(certificate.pem() + &key.serialize_pem()))], ..stack([web]) }
    }

    #[test]
    fn release_cannot_break_the_certificate_of_a_serving_route() {
        let mut world = TestCluster::new(1);
        world.up(release("a.test", "pair")).unwrap();
        world.finish();

        for (host, name, is_ok) in [("a.test", "pair", true), ("b.test", "pair", false), ("b.test", "next", true)] {
            let command = world.apply_command(release(host, name), |_| ());
            assert_eq!(check_user_certificates(&world.state, &[command]).is_ok(), is_ok, "{host} in {name}");
        }
    }

    #[test]
    fn invalid_acme_settings_are_rejected() {
        let accepts = |values: [&str; 3]| {
            let [directory, email, ca] = values.map(|value| Some(value.to_owned()));
            update_command(UpdateAcmeRequest { directory, email, ca }).is_ok()
        };
        assert!(accepts(["https://ca:14000/dir", "a+b@example.com", ""]));
        assert!(accepts(["", "", ""]));

        for directory in ["http://ca/dir", "ca", "https://a b", "https://user:password@ca/"] {
            assert!(!accepts([directory, "", ""]), "{directory}");
        }

        assert!(!accepts(["", "a@b,c@d", ""]));
        assert!(!accepts(["", "admin", ""]));
        assert!(!accepts(["", "", "garbage"]));
    }
}
