//! Trace export settings: `--traces-to` and OpenTelemetry's standard variables `OTEL_*`.
//!
//! Platforms set these variables for all programs, so an invalid one gives a warning and never prevents the start. A
//! message never includes a variable's value, which can hold a password.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use memring_tls::ClientFiles;
use percent_encoding::percent_decode_str;

use super::options::ratio;
use super::receiver::{TraceReceiver, endpoint};

/// How long one request may take by default, as the specification says.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest timeout, which also stands for 0, the specification's "no limit".
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 60);

const HEADERS_MAX: usize = 64;

/// The limit of each variable that describes the resource, because every request repeats it.
const RESOURCE_BYTES_MAX: usize = 16 * 1024;

/// Headers that describe the body, which only the exporter knows.
const RESERVED_HEADERS: [HeaderName; 4] =
    [header::CONTENT_ENCODING, header::CONTENT_LENGTH, header::CONTENT_TYPE, header::TRANSFER_ENCODING];

/// The combined result of the option and the variables.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Otlp {
    /// `None` if nothing is traced.
    pub export: Option<TraceExport>,
    /// Warnings about unusable variables, for the log.
    pub warnings: Vec<String>,
}

/// Where and how spans are sent.
#[derive(Clone, PartialEq, Debug)]
pub struct TraceExport {
    /// The receiver.
    pub to: TraceReceiver,
    /// Headers to add to each request.
    pub headers: HeaderMap,
    /// The CA and client certificate for HTTPS.
    pub tls: ClientFiles,
    /// How long one request may take.
    pub timeout: Duration,
    /// Whether requests are compressed.
    pub gzip: bool,
    /// Attributes that describe the node. They replace its own of the same name.
    pub resource: BTreeMap<String, String>,
    /// The share of requests that `OTEL_TRACES_SAMPLER` selects.
    pub(crate) sampler_ratio: Option<f64>,
}

type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A variable that is set and not empty.
struct Variable {
    name: String,
    value: String,
    /// Whether it is the one for traces, and not the one for all signals.
    is_specific: bool,
}

impl Variable {
    /// Looks up a variable, preferring the one for traces to the one for all signals.
    fn find(environment: Environment<'_>, suffix: &str) -> Option<Self> {
        [("TRACES_", true), ("", false)].into_iter().find_map(|(signal, is_specific)| {
            let name = format!("OTEL_EXPORTER_OTLP_{signal}{suffix}");
            let value = environment(&name).filter(|value| !value.is_empty())?;
            Some(Self { name, value, is_specific })
        })
    }

    fn error(&self, why: &str) -> String {
        format!("{}: {why}", self.name)
    }
}

impl Otlp {
    /// Reads the settings. `option` is `--traces-to`, which overrides the variables. There is no default receiver.
    pub(crate) fn read(option: Option<&TraceReceiver>, environment: Environment<'_>) -> Self {
        let mut warnings = Vec::new();
        let export = export(option, environment, &mut warnings).unwrap_or_else(|why| {
            warnings.push(format!("{why}; sending no traces"));
            None
        });
        Self { export, warnings }
    }
}

fn export(
    option: Option<&TraceReceiver>,
    environment: Environment<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<TraceExport>, String> {
    let to = match option {
        Some(to) => Some(to.clone()),
        None => receiver(environment, warnings)?,
    };
    let Some(to) = to else { return Ok(None) };
    let find = |suffix| Variable::find(environment, suffix);
    let headers = find("HEADERS").map(|found| headers(&found.value).map_err(|why| found.error(&why))).transpose()?;
    let path = |suffix| find(suffix).map(|found| PathBuf::from(found.value));
    // A key may be in the file of its certificate.
    let identity = path("CLIENT_CERTIFICATE").map(|cert| (cert.clone(), path("CLIENT_KEY").unwrap_or(cert)));
    if let Some(key) = find("CLIENT_KEY").filter(|_| identity.is_none()) {
        warnings.push(key.error("CLIENT_CERTIFICATE is not set; using no client certificate"));
    }
    let tls = ClientFiles { ca: path("CERTIFICATE"), own: identity };
    let timeout = find("TIMEOUT").map_or(DEFAULT_TIMEOUT, |found| match found.value.parse() {
        Ok(0) => TIMEOUT_MAX,
        Ok(milliseconds) => Duration::from_millis(milliseconds).min(TIMEOUT_MAX),
        Err(_) => {
            warnings.push(found.error("expected whole milliseconds; using 10000"));
            DEFAULT_TIMEOUT
        }
    });
    let gzip = find("COMPRESSION").is_some_and(|found| {
        let is = |word| found.value.eq_ignore_ascii_case(word);
        if !is("gzip") && !is("none") {
            warnings.push(found.error("expected gzip or none; using none"));
        }
        is("gzip")
    });
    let resource = resource(environment, warnings);
    let sampler_ratio = sampler_ratio(environment).unwrap_or_else(|why| {
        warnings.push(format!("{why}; using --traces-ratio"));
        None
    });
    Ok(Some(TraceExport { to, headers: headers.unwrap_or_default(), tls, timeout, gzip, resource, sampler_ratio }))
}

/// The share of requests that the sampler selects. Those that clients mark have a sampled parent, and are traced anyway.
fn sampler_ratio(environment: Environment<'_>) -> Result<Option<f64>, String> {
    let sampler = lowercase(environment, "OTEL_TRACES_SAMPLER");
    let argument = environment("OTEL_TRACES_SAMPLER_ARG").filter(|text| !text.is_empty());

    match sampler.as_str() {
        "" => Ok(None),
        "always_on" | "parentbased_always_on" => Ok(Some(1.0)),
        "always_off" | "parentbased_always_off" => Ok(Some(0.0)),
        "traceidratio" | "parentbased_traceidratio" => {
            let share = argument.map_or(Ok(1.0), |text| ratio(&text));
            share.map(Some).map_err(|why| format!("OTEL_TRACES_SAMPLER_ARG: {why}"))
        }
        _ => {
            Err("OTEL_TRACES_SAMPLER: expected always_on, always_off or traceidratio, also after parentbased_"
                .to_owned())
        }
    }
}

/// The attributes of `OTEL_RESOURCE_ATTRIBUTES`, with `OTEL_SERVICE_NAME` taking precedence.
fn resource(environment: Environment<'_>, warnings: &mut Vec<String>) -> BTreeMap<String, String> {
    let mut read = |name: &str| {
        let text = environment(name).filter(|text| !text.is_empty())?;
        if text.len() > RESOURCE_BYTES_MAX {
            warnings.push(format!("{name}: more than {RESOURCE_BYTES_MAX} bytes; ignoring it"));
            return None;
        }
        Some(text)
    };
    let service = read("OTEL_SERVICE_NAME");
    let list = read("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();

    let pairs = list.split(',').filter(|pair| !pair.trim().is_empty());
    let mut attributes = pairs.map(attribute).collect::<Option<_>>().unwrap_or_else(|| {
        warnings
            .push("OTEL_RESOURCE_ATTRIBUTES: expected NAME=VALUE,… in percent-encoded UTF-8; ignoring it".to_owned());
        BTreeMap::new()
    });

    attributes.extend(service.map(|name| ("service.name".to_owned(), name)));
    attributes
}

fn attribute(pair: &str) -> Option<(String, String)> {
    let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8().ok().map(String::from);
    let (name, value) = pair.split_once('=')?;
    decode(name).filter(|name| !name.is_empty()).zip(decode(value))
}

/// The receiver that the variables name, unless they switch traces off.
fn receiver(environment: Environment<'_>, warnings: &mut Vec<String>) -> Result<Option<TraceReceiver>, String> {
    let is_selected = selects_otlp(environment, warnings);
    let is_disabled = is_sdk_disabled(environment, warnings);
    let samples_none = lowercase(environment, "OTEL_TRACES_SAMPLER") == "always_off";

    let is_on = is_selected && !is_disabled && !samples_none;
    let Some(found) = Variable::find(environment, "ENDPOINT").filter(|_| is_on) else { return Ok(None) };
    if let Some(protocol) = Variable::find(environment, "PROTOCOL")
        && !protocol.value.eq_ignore_ascii_case("http/protobuf")
    {
        return Err(protocol.error("only http/protobuf is supported: set --traces-to to the receiver's HTTP port"));
    }
    endpoint(&found.value, found.is_specific).map(Some).map_err(|why| found.error(&why))
}

fn selects_otlp(environment: Environment<'_>, warnings: &mut Vec<String>) -> bool {
    let exporters = lowercase(environment, "OTEL_TRACES_EXPORTER");
    let mut names = exporters.split(',').map(str::trim);
    let is_selected = exporters.is_empty() || names.clone().any(|name| name == "otlp");

    if names.any(|name| !matches!(name, "" | "otlp" | "none")) {
        let effect = if is_selected { "using only otlp" } else { "sending no traces" };
        warnings.push(format!("OTEL_TRACES_EXPORTER: expected otlp or none; {effect}"));
    }
    is_selected
}

fn is_sdk_disabled(environment: Environment<'_>, warnings: &mut Vec<String>) -> bool {
    let value = lowercase(environment, "OTEL_SDK_DISABLED");
    if !matches!(value.as_str(), "" | "true" | "false") {
        warnings.push("OTEL_SDK_DISABLED: expected true or false; using false".to_owned());
    }
    value == "true"
}

/// The value of a variable that is not case-sensitive; empty if it is not set.
fn lowercase(environment: Environment<'_>, name: &str) -> String {
    environment(name).unwrap_or_default().to_ascii_lowercase()
}

/// Parses `NAME=VALUE,NAME=VALUE` with percent-encoded values, as in W3C Baggage.
fn headers(text: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (number, pair) in (1..).zip(text.split(',').filter(|pair| !pair.trim().is_empty())) {
        let wrong = |why: &str| format!("header {number}: {why}");
        if number > HEADERS_MAX {
            return Err(format!("more than {HEADERS_MAX} headers"));
        }
        let (name, value) = pair.split_once('=').ok_or_else(|| wrong("expected NAME=VALUE"))?;
        let name = HeaderName::try_from(name.trim()).map_err(|_| wrong("not a valid name"))?;
        if RESERVED_HEADERS.contains(&name) {
            return Err(wrong(&format!("{name} cannot be set")));
        }
        let value: Vec<u8> = percent_decode_str(value.trim()).collect();
        let mut value = HeaderValue::from_bytes(&value).map_err(|_| wrong("the value has a control character"))?;
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names without the prefix get `OTEL_EXPORTER_OTLP_`.
    fn read(option: Option<&str>, variables: &[(&str, &str)]) -> Otlp {
        let option = option.map(|text| crate::receiver::receiver(text).expect("a URL"));
        let environment = |wanted: &str| {
            let is_it = |name: &str| name == wanted || Some(name) == wanted.strip_prefix("OTEL_EXPORTER_OTLP_");
            variables.iter().find(|(name, _)| is_it(name)).map(|(_, value)| (*value).to_owned())
        };
        Otlp::read(option.as_ref(), &environment)
    }

    #[test]
    fn the_receiver_is_chosen_as_the_specification_says() {
        let general = ("ENDPOINT", "http://a:1");
        for (option, variables, expected) in [
            (None, &[][..], None),
            (None, &[("HEADERS", "a=b"), ("ENDPOINT", "")], None),
            (None, &[general], Some("http://a:1/v1/traces")),
            (None, &[("ENDPOINT", "https://a/otlp/")], Some("https://a:443/otlp/v1/traces")),
            (None, &[("ENDPOINT", "http://a/otlp?x=1")], Some("http://a:80/otlp/v1/traces?x=1")),
            (None, &[general, ("TRACES_ENDPOINT", "http://b:2")], Some("http://b:2/")),
            (None, &[general, ("TRACES_ENDPOINT", "")], Some("http://a:1/v1/traces")),
            (
                None,
                &[general, ("PROTOCOL", "grpc"), ("TRACES_PROTOCOL", "http/protobuf")],
                Some("http://a:1/v1/traces"),
            ),
            (None, &[general, ("OTEL_SDK_DISABLED", "TRUE")], None),
            (None, &[general, ("OTEL_TRACES_EXPORTER", "none")], None),
            (None, &[general, ("OTEL_TRACES_SAMPLER", "always_off")], None),
            (Some("c"), &[general, ("PROTOCOL", "grpc")], Some("http://c:4318/v1/traces")),
        ] {
            let Otlp { export, warnings } = read(option, variables);
            assert_eq!(export.map(|export| export.to.to_string()).as_deref(), expected, "{variables:?}");
            assert_eq!(warnings, [""; 0]);
        }
    }

    #[test]
    fn headers_are_decoded_and_never_shown() {
        let otlp = read(Some("a"), &[("HEADERS", " X-Scope-OrgID = team ,Authorization=Basic%20c2VjcmV0==,")]);
        assert!(!format!("{otlp:?}").contains("c2VjcmV0"));
        let headers = otlp.export.expect("an export").headers;
        assert!(headers["x-scope-orgid"] == "team" && headers["authorization"] == "Basic c2VjcmV0==");
    }

    #[test]
    fn a_wrong_variable_is_named_without_its_value() {
        let many = "a=secret,".repeat(HEADERS_MAX + 1);
        for (name, value, warning, exports) in [
            ("HEADERS", "secret", "header 1: expected NAME=VALUE", false),
            ("HEADERS", "a=b,c=secret%0d%0aX: y", "header 2: the value has a control character", false),
            ("HEADERS", "a secret=b", "header 1: not a valid name", false),
            ("HEADERS", "Content-Length=1", "header 1: content-length cannot be set", false),
            ("HEADERS", &many, "more than 64 headers", false),
            ("TRACES_ENDPOINT", "http://user:secret@a", "expected http://", false),
            ("TRACES_ENDPOINT", "a:4317", "expected http://", false),
            ("PROTOCOL", "grpc", "only http/protobuf is supported", false),
            ("TIMEOUT", "10s", "expected whole milliseconds", true),
            ("COMPRESSION", "zstd", "expected gzip or none", true),
            ("CLIENT_KEY", "secret.key", "CLIENT_CERTIFICATE is not set", true),
        ] {
            let Otlp { export, warnings } = read(None, &[("ENDPOINT", "http://a:1"), (name, value)]);
            assert_eq!((export.is_some(), warnings.len()), (exports, 1), "{name}={value}");
            assert!(warnings[0].starts_with(&format!("OTEL_EXPORTER_OTLP_{name}: {warning}")), "{warnings:?}");
            assert!(!warnings[0].contains("secret"), "{warnings:?}");
        }
    }

    #[test]
    fn a_wrong_switch_gives_a_warning_that_says_whether_traces_are_sent() {
        for (name, value, effect, exports) in [
            ("OTEL_TRACES_EXPORTER", "otlphttp", "sending no traces", false),
            ("OTEL_TRACES_EXPORTER", "console, OTLP", "using only otlp", true),
            ("OTEL_SDK_DISABLED", "1", "using false", true),
        ] {
            let Otlp { export, warnings } = read(None, &[("ENDPOINT", "http://a:1"), (name, value)]);
            assert_eq!(export.is_some(), exports, "{name}={value}");
            assert!(
                matches!(&warnings[..], [only] if only.starts_with(name) && only.ends_with(effect)),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn a_sampler_gives_the_ratio() {
        for (sampler, argument, expected, warnings) in [
            ("", "0.5", None, 0),
            ("ALWAYS_ON", "0.5", Some(1.0), 0),
            ("parentbased_always_off", "", Some(0.0), 0),
            ("parentbased_traceidratio", "0.25", Some(0.25), 0),
            ("traceidratio", "", Some(1.0), 0),
            ("traceidratio", "NaN", None, 1),
            ("traceidratio", "2", None, 1),
            ("xray", "", None, 1),
        ] {
            let otlp = read(Some("a"), &[("OTEL_TRACES_SAMPLER", sampler), ("OTEL_TRACES_SAMPLER_ARG", argument)]);
            assert_eq!(otlp.export.expect("an export").sampler_ratio, expected, "{sampler} {argument}");
            assert_eq!(otlp.warnings.len(), warnings, "{sampler} {argument}");
        }
    }

    #[test]
    fn wrong_attributes_are_ignored_as_a_whole() {
        for list in ["a=b,c", "a=b,=c", "a=%ff", &"a=b,".repeat(RESOURCE_BYTES_MAX)] {
            let otlp = read(Some("a"), &[("OTEL_RESOURCE_ATTRIBUTES", list), ("OTEL_SERVICE_NAME", "cache")]);
            assert!(otlp.export.expect("an export").resource.keys().eq(["service.name"]), "{list:.20}");
            assert_eq!(otlp.warnings.len(), 1, "{list:.20}");
        }
    }

    #[test]
    fn a_timeout_is_in_milliseconds_and_has_a_limit() {
        for (text, expected) in [("", DEFAULT_TIMEOUT), ("250", Duration::from_millis(250)), ("0", TIMEOUT_MAX)] {
            assert_eq!(read(Some("a"), &[("TIMEOUT", text)]).export.expect("an export").timeout, expected);
        }
    }
}
