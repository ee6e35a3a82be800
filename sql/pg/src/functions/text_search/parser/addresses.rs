//! The tokens that are hosts, URLs, email addresses and paths of files. All consist of ASCII.

use super::{Kind, Match, Parser, Pending, is_space};

/// Runs of letters and digits with a single `.`, `-` or `_` between them.
struct Labels {
    end: usize,
    /// The end of the last label that can end a host: one that follows a point, and has only letters and at least two.
    domain_end: Option<usize>,
}

pub(super) fn is_file_letter(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Returns whether RFC 3986 allows a character in a URL.
fn is_url_letter(byte: u8) -> bool {
    byte.is_ascii_graphic() && !matches!(byte, b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}')
}

impl Parser<'_> {
    fn labels(&self, start: usize) -> Labels {
        let mut labels = Labels { end: self.skip(start, |byte| byte.is_ascii_alphanumeric()), domain_end: None };
        while labels.end > start
            && matches!(self.byte(labels.end), b'.' | b'-' | b'_')
            && self.byte(labels.end + 1).is_ascii_alphanumeric()
            && self.proceeds(4)
        {
            let separator = labels.end;
            let letters_end = self.skip(separator + 1, |byte| byte.is_ascii_alphabetic());
            labels.end = self.skip(letters_end, |byte| byte.is_ascii_alphanumeric());
            if self.byte(separator) == b'.' && letters_end == labels.end && letters_end > separator + 2 {
                labels.domain_end = Some(labels.end);
            }
        }
        labels
    }

    /// Returns the end of the longest host among the labels, with its port.
    fn host_end(&self, labels: &Labels) -> Option<usize> {
        let end = labels.domain_end?;
        Some(if self.byte(end) == b':' { self.digits(end + 1).unwrap_or(end) } else { end })
    }

    /// Recognises an email address, a URL or a host.
    pub(super) fn address(&mut self, start: usize) -> Option<Match> {
        if start < self.no_address_before {
            return None;
        }

        let labels = self.labels(start);
        if let Some(email) = self.email(labels.end) {
            return Some(email);
        }
        let Some(end) = self.host_end(&labels) else {
            self.no_address_before = labels.end;
            return None;
        };
        if self.byte(end) != b'/' || !is_url_letter(self.byte(end + 1)) {
            return Some((Kind::Host, end));
        }

        let path_end = self.skip(end, is_url_letter);
        self.pending = Pending::Host { end, path_end };
        Some((Kind::Url, path_end))
    }

    /// Recognises the rest of an email address, from its `@` on.
    pub(super) fn email(&self, at: usize) -> Option<Match> {
        if self.byte(at) != b'@' || self.integer_with_exponent(at + 1).is_some() {
            return None;
        }
        self.host_end(&self.labels(at + 1)).map(|end| (Kind::Email, end))
    }

    /// Recognises the rest of a path, from the start of a segment on. A path ends with a name or with `..`.
    pub(super) fn path(&self, mut at: usize) -> Option<Match> {
        let mut end = None;
        while self.proceeds(4) {
            let has_prefix = matches!(self.byte(at), b'.' | b'~');
            if self.text[at..].starts_with("..") {
                at += 2;
                if at < self.text.len() && self.byte(at) != b'/' && !is_space(self.byte(at)) {
                    break;
                }
                end = Some(at);
            } else if is_file_letter(self.byte(at + usize::from(has_prefix))) {
                at = self.file_name_end(at + usize::from(has_prefix));
                end = Some(at);
            } else if has_prefix {
                at += 1;
            } else {
                break;
            }

            if self.byte(at) != b'/' {
                break;
            }
            at += 1;
        }
        end.map(|end| (Kind::File, end))
    }

    fn file_name_end(&self, mut at: usize) -> usize {
        loop {
            at = self.skip(at, |byte| is_file_letter(byte) || byte == b'-');
            if self.byte(at) != b'.' || !is_file_letter(self.byte(at + 1)) || !self.proceeds(1) {
                return at;
            }
            at += 1;
        }
    }
}
