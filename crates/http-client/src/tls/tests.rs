//! Tests of the TLS client. The scenario `registries/tls-certificates` adds X.509 v1 and P-521 certificates.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, NameConstraints, date_time_ymd,
};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion};
use sys::tls::describe;

use super::*;

type Party = CertifiedIssuer<'static, KeyPair>;
type Edit = fn(&mut CertificateParams);

const CA: Edit = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const EXPIRED: Edit = |params| params.not_after = date_time_ymd(2000, 1, 1);

fn party(subject: &str, issuer: Option<&Party>, edits: &[Edit]) -> Party {
    let mut params = CertificateParams::new(vec!["r.corp".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, subject);
    for edit in edits {
        edit(&mut params);
    }

    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn trusting(party: &Party) -> Trust {
    Trust::Certificates(vec![party.der().clone()])
}

fn name() -> ServerName<'static> {
    ServerName::try_from("r.corp").unwrap()
}

fn check(server: &Party, trusted: &Party) -> Result<(), String> {
    let result = trusting(trusted).verify_server_cert(server.der(), &[], &name(), &[], UnixTime::now());
    result.map(drop).map_err(|error| describe(&error))
}

fn identity_of(certificate: &Party, key: &Party) -> Result<ClientIdentity, IdentityError> {
    ClientIdentity::parse(certificate.pem().as_bytes(), key.key().serialize_pem().as_bytes())
}

#[test]
fn trusted_certificate_is_still_checked() {
    let faults: [(Edit, &str); 6] = [
        (EXPIRED, "has expired"),
        (|params| params.not_before = date_time_ymd(4000, 1, 1), "not yet valid"),
        (|params| params.subject_alt_names.clear(), "legacy Common Name"),
        (|params| params.subject_alt_names = vec![rcgen::SanType::IpAddress([1u8; 4].into())], "1.1.1.1, not r.corp"),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "serverAuth"),
        (
            |params| {
                let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
                extension.set_criticality(true);
                params.custom_extensions.push(extension);
            },
            "critical extension",
        ),
    ];
    for (fault, expected) in faults {
        let server = party("r.corp", None, &[CA, fault]);
        let error = check(&server, &server).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_a_current_ca_issues_certificates_and_only_for_its_names() {
    let constrained: Edit = |params| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("other.corp".to_owned())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    };
    let root = party("root", None, &[CA]);
    let middle = party("middle", Some(&root), &[CA]);

    for edits in [vec![], vec![CA]] {
        let server = party("server", Some(&middle), &edits);
        assert_eq!(check(&server, &server), Ok(()));
        assert_eq!(check(&server, &middle), Ok(()));
        assert!(check(&server, &root).is_err(), "the intermediate is missing");
        assert!(check(&server, &party("middle", None, &[CA])).is_err(), "the CA has another key");

        for unfit in [vec![], vec![CA, EXPIRED], vec![CA, constrained]] {
            let issuer = party("issuer", None, &unfit);
            assert!(check(&party("server", Some(&issuer), &edits), &issuer).is_err());
        }
    }
}

fn handshake(
    certificate: &Party,
    key: &Party,
    version: &'static SupportedProtocolVersion,
) -> Result<(), rustls::Error> {
    let key = Arc::clone(&identity_of(key, key).unwrap().0.key);
    let presented = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.der().clone()], key));
    let server = ServerConfig::builder_with_provider(provider());
    let server =
        server.with_protocol_versions(&[version])?.with_no_client_auth().with_cert_resolver(Arc::new(presented));
    let client = client_config(trusting(certificate), Vec::new())?;

    let mut sender = Connection::from(ClientConnection::new(Arc::new(client), name())?);
    let mut receiver = Connection::from(ServerConnection::new(Arc::new(server))?);
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut bytes = Vec::<u8>::new();
        sender.write_tls(&mut bytes).unwrap();
        assert!(receiver.read_tls(&mut bytes.as_slice()).unwrap() > 0, "the handshake is stuck");
        receiver.process_new_packets()?;
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}

#[test]
fn copy_of_a_trusted_certificate_is_useless_without_its_key() {
    let server = party("server", None, &[CA]);
    let thief = party("server", None, &[CA]);
    for &version in rustls::ALL_VERSIONS {
        assert_eq!(handshake(&server, &server, version), Ok(()));
        assert_eq!(handshake(&server, &thief, version), Err(rustls::CertificateError::BadSignature.into()));
    }
}

#[test]
fn p521_signature_holds_only_for_its_message() {
    use p521::ecdsa::signature::Signer;

    let key = p521::ecdsa::SigningKey::from_slice(&[1; 66]).unwrap();
    let signature: p521::ecdsa::Signature = key.sign(b"signed");
    let public = key.verifying_key().to_sec1_point(false);
    let algorithm = ecdsa::ALGORITHMS.mapping.last().unwrap().1[0];

    assert!(algorithm.verify_signature(public.as_bytes(), b"signed", signature.to_der().as_bytes()).is_ok());
    assert!(algorithm.verify_signature(public.as_bytes(), b"forged", signature.to_der().as_bytes()).is_err());
}

#[test]
fn client_presents_the_certificate_that_the_server_asks_for() {
    let first = party("first", None, &[]);
    let second = party("second", None, &[]);
    assert_eq!(identity_of(&first, &second).unwrap_err(), IdentityError::Mismatch);

    let both = identity::Identities(vec![identity_of(&first, &first).unwrap(), identity_of(&second, &second).unwrap()]);
    let schemes = Trust::Anyone.supported_verify_schemes();
    let parsed = verify::parse(second.der()).unwrap();
    let issuer = parsed.issuer().as_raw();
    assert_eq!(&both.resolve(&[], &schemes).unwrap().cert[0], first.der());
    assert_eq!(&both.resolve(&[issuer], &schemes).unwrap().cert[0], second.der());
    assert!(both.resolve(&[b"unknown".as_slice()], &schemes).is_none());
}
