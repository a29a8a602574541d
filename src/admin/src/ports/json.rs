//! JSON in the format of Java's AdminServer: two-space indent, ` : ` between name and value, arrays
//! of scalars on one line. Corresponds to Jackson's `DefaultPrettyPrinter`.

use std::io::{self, Write};

use base::java_text::Double;
use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};
use serde_json::{Serializer, Value};

pub(crate) fn print(value: &Value) -> String {
    let mut out = Serializer::with_formatter(Vec::new(), Jackson::default());
    value.serialize(&mut out).expect("a Vec takes everything");
    String::from_utf8(out.into_inner()).expect("JSON is UTF-8")
}

/// The members of two objects, in order.
pub(crate) fn merged(mut first: Value, second: Value) -> Value {
    if let (Value::Object(first), Value::Object(second)) = (&mut first, second) {
        first.extend(second);
    }
    first
}

#[derive(Default)]
struct Jackson {
    indent: usize,
    is_object_empty: bool,
}

impl Formatter for Jackson {
    fn begin_array_value<W: ?Sized + Write>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        out.write_all(if first { b" " } else { b", " })
    }

    fn end_array<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        out.write_all(b" ]")
    }

    fn begin_object<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.indent += 2;
        self.is_object_empty = true;
        out.write_all(b"{")
    }

    fn begin_object_key<W: ?Sized + Write>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        self.is_object_empty = false;
        let comma = if first { "" } else { "," };
        write!(out, "{comma}\n{:1$}", "", self.indent)
    }

    fn begin_object_value<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        out.write_all(b" : ")
    }

    fn end_object<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.indent -= 2;
        if std::mem::take(&mut self.is_object_empty) {
            return out.write_all(b" }");
        }
        write!(out, "\n{:1$}}}", "", self.indent)
    }

    fn write_f64<W: ?Sized + Write>(&mut self, out: &mut W, value: f64) -> io::Result<()> {
        write!(out, "{}", Double(value))
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        match escape {
            CharEscape::AsciiControl(byte) => write!(out, "\\u{byte:04X}"),
            other => CompactFormatter.write_char_escape(out, other),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn output_matches_jackson() {
        let inner = json!({ "zxid": 1i64, "x": null });
        let all = json!({
            "text": "a \"b\" \\ /\n\t\u{1b}\u{e4}",
            "yes": true,
            "avg": 0.0,
            "large": 1e7,
            "none": Vec::<Value>::new(),
            "no_members": json!({}),
            "ids": vec![1i64, -2],
            "objects": vec![inner.clone(), inner.clone()],
            "within": json!({ "list": vec![inner] }),
        });
        let expected = r#"{
  "text" : "a \"b\" \\ /\n\t\u001Bä",
  "yes" : true,
  "avg" : 0.0,
  "large" : 1.0E7,
  "none" : [ ],
  "no_members" : { },
  "ids" : [ 1, -2 ],
  "objects" : [ {
    "zxid" : 1,
    "x" : null
  }, {
    "zxid" : 1,
    "x" : null
  } ],
  "within" : {
    "list" : [ {
      "zxid" : 1,
      "x" : null
    } ]
  }
}"#;
        assert_eq!(print(&all), expected);
    }
}
