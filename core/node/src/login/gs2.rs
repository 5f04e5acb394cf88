//! The header with which the first message of SCRAM and of OAUTHBEARER begins (RFC 5801, section 4).

use millrace_mutation::mutation;

/// The reason for refusing a client that asks to act as another user.
pub(super) const OTHER_AUTHORIZATION: &str = "the authorization id is not the user";

/// The first message of a client, split after its header.
pub(super) struct ClientFirstMessage<'a> {
    /// The header with both of its commas, such as `n,,`.
    pub(super) header: &'a str,
    /// The user as whom the client wants to act; empty for itself.
    pub(super) authorization: String,
    /// The message after the header.
    pub(super) rest: &'a str,
}

/// Splits a first message. Returns `None` if it is malformed, or if the client requires channel binding (flag `p=`).
///
/// The flag `y` is accepted. It means that the client could bind the channel but has seen no such mechanism on offer,
/// which is true of this broker.
pub(super) fn open(message: &[u8]) -> Option<ClientFirstMessage<'_>> {
    let text = std::str::from_utf8(message).ok()?;
    let (authorization, rest) = text.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
    let authorization = match authorization {
        "" | "a=" => String::new(),
        named => unescape(named.strip_prefix("a=")?)?,
    };
    Some(ClientFirstMessage { header: text.strip_suffix(rest)?, authorization, rest })
}

/// Decodes a name, in which `=2C` stands for a comma and `=3D` for an equals sign. Returns `None` for any other `=`.
pub(super) fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        plain.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        plain.push_str(rest);
    }
    Some(plain)
}

/// Whether a client that logs in as `user` asks to act as nobody else (security S6).
#[mutation(AnyAuthorizationId => true)]
pub(super) fn acts_as_itself(authorization: &str, user: &str) -> bool {
    authorization.is_empty() || authorization == user
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_escape_is_decoded_once() {
        assert_eq!(unescape("a=2Cb=3D2Cé").as_deref(), Some("a,b=2Cé"));
        for bad in ["=", "a=2", "=2c", "=41", "=2é"] {
            assert_eq!(unescape(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_header_has_a_flag_and_an_optional_name() {
        let opening = open(b"y,a=x=2Cy,n=u,r=1").unwrap();
        assert_eq!((opening.header, &*opening.authorization, opening.rest), ("y,a=x=2Cy,", "x,y", "n=u,r=1"));
        for bad in [&b""[..], b"n,", b"p=tls-unique,,n=u", b"n,x,n=u", b"nn,,", b"n,,\xff"] {
            assert!(open(bad).is_none(), "{bad:?}");
        }
    }
}
