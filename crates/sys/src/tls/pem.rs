//! Parses PEM files. Text between sections is ignored, including a byte order mark. A section may start on the last
//! line of the previous one, as it does after `cat` joins a file that has no final newline.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";

/// A file has a certificate that cannot be read. The message does not quote the file, which may contain a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a PEM certificate is damaged or incomplete: copy the file again from its source, and save it as UTF-8")]
pub struct DamagedPem;

/// Parses each section alone, so that a damaged one does not hide the next.
fn intact_sections<T: PemObject>(pem: &[u8]) -> Vec<T> {
    let text = String::from_utf8_lossy(pem);
    let sections = text.split(BEGIN).skip(1).map(|rest| format!("{BEGIN}{rest}"));
    sections.filter_map(|section| T::from_pem_slice(section.as_bytes()).ok()).collect()
}

/// Returns the intact certificates in PEM text. A user's file must pass [`check_pem`] when it is first accepted.
pub fn parse_certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    intact_sections(pem)
}

/// Returns the first unencrypted private key in PEM text.
pub fn parse_private_key(pem: &[u8]) -> Option<PrivateKeyDer<'static>> {
    intact_sections(pem).into_iter().next()
}

/// Checks that [`parse_certificates`] skips no certificate.
///
/// # Errors
/// Fails if a certificate's marker belongs to no intact section.
pub fn check_pem(pem: &[u8]) -> Result<(), DamagedPem> {
    // Without NUL, the markers of a certificate that was appended as UTF-16 count too.
    let text = String::from_utf8_lossy(pem).replace('\0', "");
    let marked = text.matches("BEGIN CERTIFICATE-").count().max(text.matches("END CERTIFICATE-").count());
    if parse_certificates(pem).len() < marked { Err(DamagedPem) } else { Ok(()) }
}

/// Returns the chain that a server is to present, which is empty if the text has no certificate.
///
/// # Errors
/// Fails like [`check_pem`], or if a section is not an X.509 certificate, as when a line of it is lost.
pub fn parse_chain(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, DamagedPem> {
    check_pem(pem)?;

    let chain = parse_certificates(pem);
    let is_valid = chain.iter().all(|der| x509_parser::parse_x509_certificate(der).is_ok());
    if is_valid { Ok(chain) } else { Err(DamagedPem) }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertifiedKey, KeyPair};

    use super::*;

    fn certificate(name: &str) -> CertifiedKey<KeyPair> {
        rcgen::generate_simple_self_signed([name.to_owned()]).unwrap()
    }

    #[test]
    fn chain_is_read_whole_or_refused() {
        let ca = certificate("ca").cert;
        let CertifiedKey { cert: site, signing_key } = certificate("site");
        let (first, second) = (site.pem(), ca.pem());
        for text in [format!("{}{second}", first.trim_end()), format!("\u{feff}{first}\u{feff}{second}")] {
            assert_eq!(parse_chain(text.as_bytes()), Ok(vec![site.der().clone(), ca.der().clone()]));
        }

        let without_line = |index: usize| {
            let mut lines: Vec<&str> = second.lines().collect();
            lines.remove(index);
            lines.join("\n")
        };
        let utf16: String = second.chars().flat_map(|c| [c, '\0']).collect();
        for damaged in [without_line(0), without_line(2), without_line(second.lines().count() - 1), utf16] {
            let text = format!("{first}{damaged}");
            assert_eq!(parse_chain(text.as_bytes()), Err(DamagedPem));
            assert_eq!(&parse_certificates(text.as_bytes())[0], site.der());
        }

        assert!(parse_private_key(format!("\u{feff}{}", signing_key.serialize_pem()).as_bytes()).is_some());
    }

    #[test]
    fn damaged_pem_section_is_skipped() {
        let ca = certificate("ca").cert;
        let text = format!("note\n-----BEGIN CERTIFICATE-----\n!\n{}", ca.pem().replace('\n', "\r\n"));
        assert_eq!(parse_certificates(text.as_bytes()), vec![ca.der().clone()]);
    }
}
