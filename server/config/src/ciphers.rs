//! Applies OpenSSL cipher lists (openssl-ciphers(1)) to the TLS 1.2 cipher suites that memring supports.
//!
//! As in OpenSSL, an unknown word selects nothing, and the list does not affect TLS 1.3. Order is ignored, because the
//! client's preference decides.

struct Suite {
    /// The number in IANA's registry.
    number: u16,
    /// The name in OpenSSL.
    name: &'static str,
    /// OpenSSL's keywords for the signature algorithm and for the cipher.
    groups: [&'static [&'static str]; 2],
}

/// The words that select every suite. `PROFILE=SYSTEM` is Red Hat's.
const SELECT_ALL: [&str; 10] =
    ["ALL", "DEFAULT", "HIGH", "TLSv1.2", "ECDH", "ECDHE", "EECDH", "kECDHE", "kEECDH", "PROFILE=SYSTEM"];

/// `RSA` is not among these: it means key exchange by RSA.
const RSA: &[&str] = &["aRSA"];
const ECDSA: &[&str] = &["aECDSA", "ECDSA"];
const AES128: &[&str] = &["AES128", "AES", "AESGCM", "FIPS"];
const AES256: &[&str] = &["AES256", "AES", "AESGCM", "FIPS"];
const CHACHA20: &[&str] = &["CHACHA20"];

const SUITES: [Suite; 6] = [
    Suite { number: 0xc02b, name: "ECDHE-ECDSA-AES128-GCM-SHA256", groups: [ECDSA, AES128] },
    Suite { number: 0xc02c, name: "ECDHE-ECDSA-AES256-GCM-SHA384", groups: [ECDSA, AES256] },
    Suite { number: 0xc02f, name: "ECDHE-RSA-AES128-GCM-SHA256", groups: [RSA, AES128] },
    Suite { number: 0xc030, name: "ECDHE-RSA-AES256-GCM-SHA384", groups: [RSA, AES256] },
    Suite { number: 0xcca8, name: "ECDHE-RSA-CHACHA20-POLY1305", groups: [RSA, CHACHA20] },
    Suite { number: 0xcca9, name: "ECDHE-ECDSA-CHACHA20-POLY1305", groups: [ECDSA, CHACHA20] },
];

/// The `@` commands that memring satisfies anyway. Higher security levels would need longer keys.
const COMMANDS: [&str; 4] = ["STRENGTH", "SECLEVEL=0", "SECLEVEL=1", "SECLEVEL=2"];

/// Returns the cipher list that selects exactly the suites with these numbers.
pub(crate) fn names(numbers: &[u16]) -> String {
    let selected = SUITES.iter().filter(|suite| numbers.contains(&suite.number));
    selected.map(|suite| suite.name).collect::<Vec<_>>().join(":")
}

/// Returns the numbers of the suites that a list selects. Selecting none is an error.
pub(crate) fn suites(list: &str) -> Result<Vec<u16>, String> {
    let mut rules = Vec::new();
    for word in list.split([':', ',', ';', ' ']) {
        let mut parts = word.split('@');
        rules.extend(parts.next());
        if let Some(command) = parts.find(|command| !COMMANDS.contains(command)) {
            return Err(format!("@{command} is not supported; expected @STRENGTH or a @SECLEVEL from 0 to 2"));
        }
    }
    let selected: Vec<u16> =
        SUITES.iter().filter(|suite| suite.is_selected(&rules)).map(|suite| suite.number).collect();
    if selected.is_empty() {
        return Err(
            "selects none of memring's cipher suites, which are those of ECDHE+AESGCM:ECDHE+CHACHA20".to_owned()
        );
    }
    Ok(selected)
}

impl Suite {
    fn is_selected(&self, rules: &[&str]) -> bool {
        let mut is_selected = false;
        for rule in rules {
            match rule.split_at_checked(1) {
                Some(("!", words)) if self.matches(words) => return false,
                Some(("-", words)) if self.matches(words) => is_selected = false,
                Some(("!" | "-" | "+", _)) => {}
                _ => is_selected |= self.matches(rule),
            }
        }
        is_selected
    }

    /// Words that are joined by `+` must all apply.
    fn matches(&self, words: &str) -> bool {
        let applies = |word| {
            word == self.name || SELECT_ALL.contains(&word) || self.groups.iter().any(|group| group.contains(&word))
        };
        words.split('+').all(applies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_selects_what_it_selects_in_openssl() {
        let all = SUITES.map(|suite| suite.number);
        for (list, expected) in [
            ("HIGH:!aNULL:!MD5:!RSA:!SHA256", &all[..]),
            ("DEFAULT@SECLEVEL=2:@STRENGTH", &all),
            ("ECDHE-RSA-AES256-GCM-SHA384:AES256-SHA", &[0xc030]),
            ("EECDH+aRSA+AESGCM", &[0xc02f, 0xc030]),
            ("ALL:!AES:AES256", &[0xcca8, 0xcca9]),
            ("ALL -AES -ECDSA AES256", &[0xc02c, 0xc030, 0xcca8]),
            ("CHACHA20:+AES", &[0xcca8, 0xcca9]),
        ] {
            assert_eq!(suites(list).as_deref(), Ok(expected), "{list}");
        }
        for list in ["", "high", "é", "AES256-SHA", "ALL:!ECDHE", "TLS_AES_256_GCM_SHA384", "ALL@SECLEVEL=3", "ALL:@x"]
        {
            assert!(suites(list).is_err(), "{list}");
        }
    }
}
