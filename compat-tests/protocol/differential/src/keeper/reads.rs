//! Emulates extended reads znode by znode in the client's session, so that the server checks the
//! ACLs and keeps the watches.

use std::collections::VecDeque;

use super::*;

impl Model<'_> {
    fn read(&mut self, op: i32, path: &str, watch: bool) -> Option<Answer> {
        self.ask(&Request::new(
            op,
            vec![Field::str(path), Field::Bool(watch)],
        ))
    }

    /// Fetches the zxid for a response that needs nothing else from the server.
    fn ping(&mut self) -> Option<()> {
        self.ask(&Request::new(11, vec![])).map(drop)
    }

    pub(super) fn flags(&mut self) -> Option<Answer> {
        self.ping()?;
        self.connection.knows_flags = true;
        let mut stat = Stat::default();
        stat[DATA_LENGTH] = 2;
        Some(Ok(
            [framed(&[0xf7, 0xfc]), encoded(&stat_fields(stat))].concat()
        ))
    }

    pub(super) fn multi_read(&mut self, parts: &[Request]) -> Option<Vec<u8>> {
        self.ping()?;
        let mut answers = Vec::new();
        for part in parts {
            let (err, body) = code_and_body(self.answer(part)?);
            answers.push((part.op, err, body));
        }
        Some(results(answers))
    }

    pub(super) fn list(&mut self, request: &Request) -> Option<Answer> {
        let path = path_of(request)?;
        let options = encoded(&request.fields[1..]);
        let is_set = |at| options.get(at) == Some(&1);
        let watch = is_set(0);
        let filter = *options.get(1)?;
        let with_stats = is_set(2);
        let with_data = is_set(3);
        let listed = match self.read(12, path, false)? {
            _ if filter > 2 => return Some(Err(BAD_ARGUMENTS)),
            Ok(listed) => listed,
            refused => return Some(refused),
        };
        let mut listed = Cursor { rest: &listed };
        let mut names = Vec::new();
        let mut stats = Vec::new();
        let mut data = Vec::new();
        for name in listed.names()? {
            if filter != 0 || with_stats || with_data {
                let node = match self.read(4, &child(path, &name), false)? {
                    Ok(node) => node,
                    refused => return Some(refused),
                };
                let mut node = Cursor { rest: &node };
                let bytes = node
                    .buffer()?
                    .map_or(Field::Null, |b| Field::Buf(b.to_vec()));
                let stat = Field::Raw(node.rest.to_vec());
                let is_ephemeral = read_stat(&mut node)?[OWNER] != 0;
                if filter != 0 && is_ephemeral != (filter == 2) {
                    continue;
                }
                stats.extend(with_stats.then_some(stat));
                data.extend(with_data.then_some(bytes));
            }
            names.push(Field::Str(name));
        }
        if watch {
            self.read(8, path, true)?.ok()?;
        }
        let mut fields = vec![Field::List(names), Field::Raw(listed.rest.to_vec())];
        if request.op == LIST_WITH_STATS_AND_DATA {
            fields.extend([Field::List(stats), Field::List(data)]);
        }
        Some(Ok(encoded(&fields)))
    }

    pub(super) fn list_recursive(&mut self, request: &Request) -> Option<Answer> {
        let [_, Field::Int(limit)] = request.fields[..] else {
            return None;
        };
        let mut readable = Vec::new();
        let mut waiting = VecDeque::from([path_of(request)?.to_owned()]);
        while let Some(path) = waiting.pop_front() {
            let names = match self.read(8, &path, false)? {
                Ok(listed) => Cursor { rest: &listed }.names()?,
                Err(NO_AUTH) if !readable.is_empty() => continue,
                refused => return Some(refused),
            };
            waiting.extend(names.iter().map(|name| child(&path, name)));
            readable.push(Field::str(&path));
        }
        let below = readable.into_iter().skip(1).take(limit as u32 as usize);
        Some(Ok(encoded(&[Field::List(below.collect())])))
    }
}

fn child(parent: &str, name: &[u8]) -> String {
    format!(
        "{}/{}",
        parent.trim_end_matches('/'),
        String::from_utf8_lossy(name)
    )
}
