//! Chooses what a client does next.

use super::{Clients, Part, SOURCES, Upload};
use crate::client::{ClientRequest, Content, Slice};

impl Clients {
    pub fn next(&mut self, client: u64) -> ClientRequest {
        let key = self.key();
        if let Some(upload) = self.uploads.get(&client).cloned() {
            return self.go_on(&upload);
        }
        if self.habits.null_versions && self.rng.one_in(40) {
            return if self.rng.one_in(3) { ClientRequest::SUSPEND } else { ClientRequest::Enable };
        }
        if self.habits.counts && self.rng.one_in(3) {
            return self.counter.next(client, &mut self.rng);
        }
        if self.habits.all && self.rng.one_in(3) {
            return self.choose_rarer(key);
        }
        if self.habits.tags && self.rng.one_in(3) {
            return self.choose_tagging(key);
        }
        if self.habits.versions
            && self.rng.one_in(3)
            && let Some(request) =
                self.versions.choose(&mut self.rng, self.habits.holds, self.history.tick())
        {
            return request;
        }
        if self.habits.conditional && self.rng.one_in(3) {
            let deletes = self.rng.one_in(3);
            let content = if self.rng.one_in(4) { self.content() } else { self.small() };
            let new = ClientRequest::PutNew(key.clone(), content);
            return if deletes { ClientRequest::Delete(key) } else { new };
        }
        match self.rng.below(20) {
            0..7 => ClientRequest::Put(key, self.content()),
            7..12 => ClientRequest::Get(key),
            12 => ClientRequest::Head(key),
            13 | 14 => ClientRequest::Delete(key),
            15 => ClientRequest::Copy(self.rng.pick(&SOURCES).0.to_owned(), key),
            16 => ClientRequest::List(100, None),
            _ => ClientRequest::Create(key),
        }
    }

    /// Chooses whether a client sends its request once more, as after a timeout.
    pub fn choose_twin(&mut self, ask: &ClientRequest) -> bool {
        // The duplicate could copy different bytes, and the client would not know which the part has.
        let may_differ = matches!(ask, ClientRequest::PartCopy(.., Some(_)));
        let every = self.habits.twice_every;
        if every == 0 || may_differ || !self.rng.one_in(every) || !ask.is_write() {
            return false;
        }
        if let ClientRequest::Hold(_, id, false) = ask {
            self.versions.loosen(id, self.history.tick());
        }
        if let ClientRequest::Increment(_) = ask {
            self.counter.count_twin();
        }
        true
    }

    fn key(&mut self) -> String {
        format!("key/{}", self.rng.below(self.habits.keys))
    }

    fn choose_tagging(&mut self, key: String) -> ClientRequest {
        match self.rng.below(8) {
            0 => ClientRequest::PutTagged(key, self.content()),
            1 => ClientRequest::Untag(key),
            2..5 => {
                self.written += 1;
                ClientRequest::Tag(key, self.written)
            }
            _ => ClientRequest::Tags(key),
        }
    }

    fn choose_rarer(&mut self, key: String) -> ClientRequest {
        match self.rng.below(12) {
            0..4 => ClientRequest::Copy(key.clone(), key),
            4 | 5 => ClientRequest::Copy(self.key(), key),
            6 | 7 => {
                let first = self.offset();
                ClientRequest::Range(key, first, first + self.offset())
            }
            8 | 9 => {
                let mut keys = vec![key, self.key(), self.key()];
                keys.sort();
                keys.dedup();
                ClientRequest::DeleteAll(keys)
            }
            // The part after a digit is a folder.
            10 => ClientRequest::Page(String::new(), 100, self.rng.pick(&["1", "2"]).to_owned()),
            _ => ClientRequest::Page(key, 3, String::new()),
        }
    }

    /// An offset that exists in many objects.
    fn offset(&mut self) -> usize {
        usize::try_from(self.rng.below(2 * self.habits.block)).unwrap_or(0)
    }

    /// The next request for a client's upload.
    fn go_on(&mut self, upload: &Upload) -> ClientRequest {
        let Upload { key, id, parts, .. } = upload;
        let (key, id) = (key.clone(), id.clone());
        let chance = self.rng.below(8);
        if chance == 0 {
            return ClientRequest::Abort(key, id);
        }
        let open = parts.iter().position(|part| !matches!(part, Part::Done(..)));
        let again =
            (chance == 1).then(|| if parts.len() > 1 { self.rng.index(parts.len()) } else { 0 });
        let Some(at) = open.or(again) else {
            let etags = parts.iter().map(|part| match part {
                Part::Done(etag, _) => etag.clone(),
                Part::New(_) | Part::Copy(..) => unreachable!("none is open"),
            });
            return ClientRequest::Complete(key, id, etags.collect());
        };
        let number = u16::try_from(at + 1).expect("a few parts");
        match &parts[at] {
            Part::New(content) => ClientRequest::Part(key, id, number, *content),
            Part::Copy(from, range) => {
                ClientRequest::PartCopy(key, id, number, from.clone(), *range)
            }
            Part::Done(_, slices) => match slices[..] {
                [Slice { content, from: 0, len }] if len == content.len => {
                    ClientRequest::Part(key, id, number, content)
                }
                _ => ClientRequest::Part(key, id, number, self.part()),
            },
        }
    }

    /// The content of a part, except for the last one.
    pub(super) fn part(&mut self) -> Content {
        let content = self.content();
        Content { len: content.len.max(1), ..content }
    }

    pub(super) fn parts(&mut self) -> Vec<Part> {
        if !self.habits.all {
            return vec![Part::New(self.content())];
        }
        let count = self.rng.range(1, 4);
        let one = |this: &mut Self| match this.rng.below(6) {
            0 => Part::Copy(this.rng.pick(&SOURCES).0.to_owned(), None),
            1 => {
                let first = this.offset();
                Part::Copy(this.key(), Some((first, first + this.offset())))
            }
            _ => Part::New(this.part()),
        };
        (0..count).map(|_| one(self)).collect()
    }
}
