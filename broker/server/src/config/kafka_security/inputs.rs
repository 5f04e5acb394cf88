//! The variables, keys and mounted files about security that have no configuration key here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use millrace_metadata::config::why_no_effect;

use crate::config::layers::{Setting, Values};
use crate::config::text;
use crate::error::StartError;

/// The option of Java that names a JAAS file.
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";

/// The variables of the images' own scripts, without `KAFKA_`. With the suffix `_FILE`, each names a file instead.
const VARIABLES: &str = "CERTIFICATE_PASSWORD CLIENT_PASSWORDS CLIENT_USERS CONTROLLER_PASSWORD CONTROLLER_USER \
    INTER_BROKER_PASSWORD INTER_BROKER_USER SSL_KEYSTORE_CREDENTIALS SSL_KEYSTORE_FILENAME SSL_KEY_CREDENTIALS \
    SSL_TRUSTSTORE_CREDENTIALS SSL_TRUSTSTORE_FILENAME";

/// Whether this module reads the variable, so that the import of Kafka's other variables leaves it out.
pub(in crate::config) fn reads(name: &str, value: &str) -> bool {
    let rest = name.strip_prefix("KAFKA_").unwrap_or_default().trim_end_matches("_FILE");
    let is_option = name.ends_with("_OPTS") || matches!(name, "EXTRA_ARGS" | "JAVA_TOOL_OPTIONS");
    rest.starts_with("TLS_")
        || VARIABLES.split_whitespace().any(|known| known == rest)
        || is_option && value.contains(JAAS_OPTION)
}

/// The inputs, by the name of their variable or key. They remember their use, so that the rest can be reported.
pub(super) struct Inputs {
    all: BTreeMap<String, Setting>,
    used: BTreeSet<String>,
    /// The folders in which Bitnami's image looks for mounted files.
    folders: Vec<PathBuf>,
    /// Whether the listeners are written for Bitnami's image, whose scripts have defaults of their own.
    pub(super) is_bitnami: bool,
}

impl Inputs {
    /// Takes the keys out of `values`. Variables and mounts count only if the configuration `is_kafkas`.
    pub(super) fn take(environment: &BTreeMap<String, String>, values: &mut Values, is_kafkas: bool) -> Self {
        let is_own = |key: &str| key.ends_with("sasl.jaas.config") || key.ends_with("server.callback.handler.class");
        let mut all: BTreeMap<String, Setting>;
        (all, values.foreign) = std::mem::take(&mut values.foreign).into_iter().partition(|(key, _)| is_own(key));
        all.retain(|_, setting| !setting.value.is_empty());
        for (name, value) in environment.iter().filter(|(name, value)| is_kafkas && reads(name, value)) {
            let value = value.trim().to_owned();
            let location = format!("environment variable {name}");
            if !value.is_empty() {
                all.insert(name.clone(), Setting { value, location, is_of_file: false });
            }
        }
        let mounted = environment.get("KAFKA_MOUNTED_CONF_DIR").map_or("/bitnami/kafka/config", String::as_str);
        let folders = [mounted, "/opt/bitnami/kafka/config", "/opt/bitnami/kafka/conf"].map(PathBuf::from);
        let is_bitnami = is_kafkas && environment.contains_key("KAFKA_CFG_LISTENERS");
        Self { all, used: BTreeSet::new(), folders: if is_kafkas { folders.into() } else { Vec::new() }, is_bitnami }
    }

    pub(super) fn get(&mut self, name: &str) -> Option<Setting> {
        let (name, setting) = self.all.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?;
        self.used.insert(name.clone());
        Some(setting.clone())
    }

    /// Returns a variable, or the content of the file that `NAME_FILE` names.
    pub(super) fn secret(&mut self, name: &str) -> Result<Option<Setting>, StartError> {
        match self.get(&format!("{name}_FILE")) {
            Some(file) => content(Path::new(&file.value), &file).map(Some),
            None => Ok(self.get(name)),
        }
    }

    /// Returns the path of a file in one of Bitnami's folders.
    pub(super) fn mounted(&self, name: &str) -> Option<Setting> {
        // A folder that cannot be searched counts too, so that reading the file reports it.
        let path =
            self.folders.iter().map(|folder| folder.join(name)).find(|path| path.try_exists().unwrap_or(true))?;
        Some(Setting { value: path.display().to_string(), location: format!("mounted {name}"), is_of_file: false })
    }

    /// Returns the path of the JAAS file.
    pub(super) fn jaas_file(&mut self) -> Option<Setting> {
        let mut names =
            self.all.iter().filter(|(_, one)| one.value.contains(JAAS_OPTION)).map(|(name, _)| name.clone());
        let Some(name) = names.next_back() else { return self.mounted("kafka_jaas.conf") };
        let options = self.get(&name)?;
        let path = options.value.rsplit(JAAS_OPTION).next()?.split_whitespace().next().unwrap_or_default();
        let path = path.trim_matches(['=', '"', '\'']).trim_start_matches("file:");
        // Bitnami's image copies the mounted folder to this place.
        let copied = path.strip_prefix("/opt/bitnami/kafka/config/").and_then(|name| self.mounted(name));
        Some(copied.unwrap_or_else(|| Setting { value: path.to_owned(), ..options.clone() }))
    }

    pub(super) fn report_unused(self, values: &mut Values) {
        for (name, setting) in self.all.into_iter().filter(|(name, _)| !self.used.contains(name)) {
            match why_no_effect(&name) {
                Some(reason) => values.notice(setting.location, &name, reason),
                None => values.notices.push(format!("{}: no client listener uses it", setting.location)),
            }
        }
    }
}

/// Reads the file that `setting` names, without its last line break.
///
/// The error leaves the path out, since a password is easily written in its place.
pub(super) fn content(path: &Path, setting: &Setting) -> Result<Setting, StartError> {
    let text = text::read(path, |_| true).map_err(|error| {
        refusal(
            setting,
            format!("cannot read the file that it names: {error}; mount it, readable for the broker's user"),
        )
    })?;
    let value = text.trim_end_matches(['\r', '\n']).to_owned();
    Ok(Setting { value, location: format!("{} ({})", setting.location, path.display()), is_of_file: false })
}

pub(super) fn refusal(setting: &Setting, reason: impl Into<String>) -> StartError {
    StartError::ConfigSyntax { location: setting.location.clone(), reason: reason.into() }
}
