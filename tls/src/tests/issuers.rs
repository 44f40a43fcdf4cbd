//! Which certificates may issue others: expected verdicts, and a comparison with OpenSSL on generated chains.

use std::process::Command;

use rcgen::ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{DigitalSignature, KeyCertSign};
use rcgen::{BasicConstraints, CustomExtension, GeneralSubtree, IsCa, NameConstraints, SanType, date_time_ymd};
use rustls::pki_types::{CertificateDer, UnixTime};

use super::forms::{ESTABLISHED, HOST, Issued, Setup, alt_names, issue, issue_v1, params, pem};
use super::*;

const DAY_S: u64 = 24 * 60 * 60;

/// How a certificate differs from a usual one.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Variant {
    Usual,
    Version1,
    Expired,
    NotValidYet,
    ForServers,
    ForClients,
    ForAnyPurpose,
    NotCa,
    Unmarked,
    LongExtensionId,
    CriticalPolicies,
    OnlyKeyUsage,
    OnlyNetscapeSslCa,
    OnlyNetscapeEmailCa,
    NoCertSign,
    NoIntermediates,
    OneIntermediate,
}

const OF_ALL: [Variant; 11] = [
    Variant::Usual,
    Variant::Version1,
    Variant::Expired,
    Variant::NotValidYet,
    Variant::ForServers,
    Variant::ForClients,
    Variant::ForAnyPurpose,
    Variant::NotCa,
    Variant::Unmarked,
    Variant::LongExtensionId,
    Variant::CriticalPolicies,
];

const OF_CAS: [Variant; 6] = [
    Variant::OnlyKeyUsage,
    Variant::OnlyNetscapeSslCa,
    Variant::OnlyNetscapeEmailCa,
    Variant::NoCertSign,
    Variant::NoIntermediates,
    Variant::OneIntermediate,
];

impl Variant {
    /// Issues a leaf for [`HOST`], or a CA of any other name.
    fn issue(self, name: &str, issuer: Option<&Issued>) -> Issued {
        let mut own = params(name, name != HOST);
        alt_names(&mut own, &[name]);

        match self {
            Self::Usual => {}
            Self::Version1 => return issue_v1(own, issuer),
            Self::Expired => own.not_after = date_time_ymd(2001, 1, 1),
            Self::NotValidYet => own.not_before = date_time_ymd(3000, 1, 1),
            Self::ForServers => own.extended_key_usages = vec![ServerAuth],
            Self::ForClients => own.extended_key_usages = vec![ClientAuth],
            Self::ForAnyPurpose => own.extended_key_usages = vec![Any],
            Self::NotCa => own.is_ca = IsCa::ExplicitNoCa,
            Self::Unmarked => own.is_ca = IsCa::NoCa,
            Self::LongExtensionId => {
                own.custom_extensions = vec![CustomExtension::from_oid_content(&[2; 70], vec![5, 0])]
            }
            Self::CriticalPolicies => own.custom_extensions = critical_policies(),
            Self::OnlyKeyUsage => {
                own.is_ca = IsCa::NoCa;
                own.key_usages = vec![KeyCertSign];
            }
            Self::OnlyNetscapeSslCa | Self::OnlyNetscapeEmailCa => {
                let bits = if self == Self::OnlyNetscapeSslCa { vec![3, 2, 2, 0b100] } else { vec![3, 2, 1, 0b10] };
                own.is_ca = IsCa::NoCa;
                own.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 16, 840, 1, 113_730, 1, 1], bits)];
            }
            Self::NoCertSign => own.key_usages = vec![DigitalSignature],
            Self::NoIntermediates => own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
            Self::OneIntermediate => own.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)),
        }
        issue(own, issuer)
    }
}

/// certificatePolicies, policyMappings, policyConstraints with inhibitPolicyMapping, and inhibitAnyPolicy.
fn critical_policies() -> Vec<CustomExtension> {
    let values: [(u64, &[u8]); 4] = [
        (32, b"\x30\x06\x30\x04\x06\x02\x2a\x03"),
        (33, b"\x30\x0a\x30\x08\x06\x02\x2a\x03\x06\x02\x2a\x04"),
        (36, b"\x30\x03\x81\x01\x00"),
        (54, b"\x02\x01\x00"),
    ];

    let mut extensions = values.map(|(id, value)| CustomExtension::from_oid_content(&[2, 5, 29, id], value.to_vec()));
    extensions.iter_mut().for_each(|extension| extension.set_criticality(true));
    extensions.into()
}

fn is_accepted(trusted: &[&Issued], leaf: &Issued, intermediates: &[Issued], host: Option<&str>) -> bool {
    let der = |issued: &Issued| CertificateDer::from(issued.der.clone());
    let trusted: Vec<_> = trusted.iter().copied().map(der).collect();
    let chain: Vec<_> = [leaf].into_iter().chain(intermediates).map(der).collect();
    verify_chain(&trusted, &chain, host, UnixTime::now()).is_ok()
}

#[test]
fn only_a_valid_ca_issues_certificates() {
    for (variant, fault) in [
        (Variant::Version1, None),
        (Variant::OnlyKeyUsage, None),
        (Variant::OneIntermediate, None),
        (Variant::OnlyNetscapeSslCa, None),
        (Variant::OnlyNetscapeEmailCa, Some("is not marked")),
        (Variant::NotCa, Some("is not marked")),
        (Variant::Unmarked, Some("is not marked")),
        (Variant::Expired, Some("has expired")),
        (Variant::NotValidYet, Some("is not valid yet")),
        (Variant::NoCertSign, Some("lacks keyCertSign")),
        (Variant::NoIntermediates, Some("allows fewer intermediate CAs")),
    ] {
        let root = variant.issue("root", None);
        let intermediate = Variant::Usual.issue("intermediate", Some(&root));
        let setup = Setup::chain(Variant::Usual.issue(HOST, Some(&intermediate)), &[&intermediate], &root);

        let refusal = fault.map(|fault| format!("its certificate has an issuer (\"root\") that {fault}"));
        setup.assert_ends(HOST, [refusal.as_deref().unwrap_or(ESTABLISHED); 2], variant);
    }
}

#[test]
fn critical_policies_are_accepted_anywhere_in_a_chain() {
    let root = Variant::CriticalPolicies.issue("root", None);
    let intermediate = Variant::CriticalPolicies.issue("intermediate", Some(&root));
    let leaf = Variant::CriticalPolicies.issue(HOST, Some(&intermediate));

    Setup::chain(leaf, &[&intermediate], &root).assert_ends(HOST, [ESTABLISHED; 2], "policies");
}

#[test]
fn critical_policies_excuse_no_other_fault() {
    let root = Variant::Usual.issue("root", None);
    let is_issuer = |intermediate: Issued| {
        let leaf = Variant::CriticalPolicies.issue(HOST, Some(&intermediate));
        is_accepted(&[&root], &leaf, &[intermediate], None)
    };
    assert!(is_issuer(Variant::CriticalPolicies.issue("intermediate", Some(&root))));

    let other_root = Variant::Usual.issue("root", None);
    assert!(!is_issuer(Variant::CriticalPolicies.issue("intermediate", Some(&other_root))));

    let mut changed = Variant::CriticalPolicies.issue("intermediate", Some(&root));
    let policy = changed.der.windows(4).position(|bytes| bytes == b"\x06\x02\x2a\x03").expect("a policy");
    changed.der[policy + 3] += 1;
    assert!(!is_issuer(changed));

    for fault in [Variant::Expired, Variant::NotCa, Variant::NoCertSign, Variant::ForServers] {
        let mut own = fault.issue("intermediate", Some(&root)).params;
        own.custom_extensions = critical_policies();
        assert!(!is_issuer(issue(own, Some(&root))), "{fault:?}");
    }

    let ca_as_leaf = Variant::CriticalPolicies.issue("intermediate", Some(&root));
    assert!(!is_accepted(&[&root], &ca_as_leaf, &[], None));
}

#[test]
fn an_unknown_critical_extension_is_refused_by_its_identifier() {
    let mut unknown = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    unknown.set_criticality(true);
    let mut own = params(HOST, false);
    own.custom_extensions = [critical_policies(), vec![unknown]].concat();

    let root = Variant::Usual.issue("root", None);
    let refusal = "a certificate in its chain (\"cache.example\") has an unsupported critical extension (1.2.3.4)";
    Setup::chain(issue(own, Some(&root)), &[], &root).assert_ends(HOST, [refusal; 2], "unknown");
}

#[test]
fn a_name_constraint_is_blamed_only_if_the_chain_has_such_a_name() {
    let permitted_subtrees = [GeneralSubtree::Rfc822Name, GeneralSubtree::DnsName].map(|of| of(HOST.to_owned())).into();
    let mut own = params("root", true);
    own.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    let root = issue(own, None);

    let name = |text: &str| text.try_into().expect("ASCII");
    for (alt_name, expected) in [
        (SanType::DnsName(name(HOST)), ESTABLISHED),
        (SanType::DnsName(name("other.example")), "its certificate has a name that its CA may not sign"),
        (
            SanType::Rfc822Name(name("web@cache.example")),
            "a certificate in its chain (\"root\") has unsupported nameConstraints (email)",
        ),
    ] {
        let mut own = params(HOST, false);
        own.subject_alt_names = vec![alt_name];
        Setup::chain(issue(own, Some(&root)), &[], &root).assert_ends(HOST, [expected; 2], expected);
    }
}

#[test]
fn a_pinned_certificate_admits_only_itself() {
    let pinned = Variant::NotCa.issue(HOST, None);
    let of_same_name = Variant::Usual.issue(HOST, Some(&pinned));

    assert!(is_accepted(&[&pinned], &pinned, &[], None));
    assert!(!is_accepted(&[&pinned], &of_same_name, &[], None));
}

#[test]
fn a_renewed_ca_counts_beside_its_expired_certificate() {
    let expired = Variant::Expired.issue("root", None);
    let leaf = Variant::Usual.issue(HOST, Some(&expired));

    let mut own = params("root", true);
    // Go's zero time, which no Unix time represents.
    own.not_before = date_time_ymd(1, 1, 1);
    let der = own.self_signed(&expired.key).expect("signed").der().to_vec();
    let renewed = Issued { der, ..issue(own, None) };

    assert!(!is_accepted(&[&expired], &leaf, &[], None));
    assert!(is_accepted(&[&expired, &renewed], &leaf, &[], None));
}

#[test]
fn a_ca_is_reported_before_and_after_it_expires() {
    let folder = Folder::new();
    let (cert, key) = folder.sign("own", &[HOST], year());
    let ca = folder.path("ca.crt");
    let expiry = certificate_expiry(&ca).expect("a certificate");
    let credentials = ServerCredentials::read(&ServerFiles { cert, key, ca: Some(ca) }).expect("read");
    let warning = |now_s| credentials.ca_report(now_s).warnings()[0].to_string();

    let early = credentials.ca_report(expiry - 80 * DAY_S);
    assert_eq!(early.warnings(), []);
    assert_eq!(early.next_expiry(), Some(expiry));

    assert!(warning(expiry - 70 * DAY_S).contains("ca.crt: certificate 1 (\"memring CA\") expires within 70 days"));
    assert!(warning(expiry + 1).contains("has expired"));
    assert_eq!(credentials.ca_report(expiry + 1).next_expiry(), None);
}

#[test]
#[ignore = "slow: needs openssl, and starts it for each chain"]
fn generated_chains_get_the_verdicts_of_openssl() {
    let of_cas = || OF_ALL.into_iter().chain(OF_CAS);
    let mut comparison = Comparison::default();

    for variant in OF_ALL {
        let pinned = [variant.issue(HOST, None)];
        comparison.add(&format!("pinned {variant:?}"), &pinned[0], &[], &pinned);
    }

    for of_root in of_cas() {
        let root = of_root.issue("root", None);
        let paths = of_cas().flat_map(|variant| [vec![variant], vec![variant, Variant::Usual]]).chain([Vec::new()]);
        for path in paths {
            let mut intermediates = Vec::new();
            for (depth, variant) in path.iter().enumerate() {
                intermediates.push(variant.issue(&format!("ca{depth}"), intermediates.last().or(Some(&root))));
            }
            let leaves = OF_ALL.map(|variant| variant.issue(HOST, intermediates.last().or(Some(&root))));
            comparison.add(&format!("{of_root:?} {path:?}"), &root, &intermediates, &leaves);
        }
    }

    println!("{comparison:#?}");
    assert!(comparison.differences.is_empty());
    assert!(comparison.accepted > 500 && comparison.refused > 500);
}

#[derive(Debug, Default)]
struct Comparison {
    accepted: usize,
    refused: usize,
    differences: Vec<String>,
}

impl Comparison {
    /// Verifies each leaf as a server and as a client, here and with `openssl verify`.
    fn add(&mut self, what: &str, root: &Issued, intermediates: &[Issued], leaves: &[Issued]) {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: String, issued: &Issued| {
            fs::write(folder.path().join(&name), pem(&issued.der)).expect("written");
            name
        };
        let mut files = vec!["-trusted".to_owned(), write("root".to_owned(), root)];
        for (index, intermediate) in intermediates.iter().enumerate() {
            files.extend(["-untrusted".to_owned(), write(format!("ca{index}"), intermediate)]);
        }
        files.extend(leaves.iter().enumerate().map(|(index, leaf)| write(format!("leaf{index}"), leaf)));

        for (purpose, host) in [("sslserver", Some(HOST)), ("sslclient", None)] {
            let mut openssl = Command::new("openssl");
            openssl.args(["verify", "-purpose", purpose]).args(&files).current_dir(&folder);
            let verdicts = String::from_utf8(openssl.output().expect("openssl runs").stdout).expect("text");

            for (index, leaf) in leaves.iter().enumerate() {
                let by_openssl = verdicts.contains(&format!("leaf{index}: OK"));
                match (is_accepted(&[root], leaf, intermediates, host), by_openssl) {
                    (true, true) => self.accepted += 1,
                    (false, false) => self.refused += 1,
                    _ => self.differences.push(format!("{what}, leaf {index}, {purpose}: OpenSSL says {by_openssl}")),
                }
            }
        }
    }
}
