//! The fields of forms.

use maud::{Html, Output, ToHtml, html};

use crate::widget::prose;

/// A labeled input.
#[derive(Default)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) label: String,
    pub(super) input: Input,
    pub(super) value: String,
    /// An explanation, with code between backticks.
    pub(super) hint: String,
    /// What applies if the field stays empty, or an example.
    pub(super) placeholder: String,
    pub(super) is_required: bool,
}

#[derive(Default)]
pub(super) enum Input {
    #[default]
    Text,
    /// A text, for which the browser suggests these values.
    Suggest(Vec<String>),
    Password,
    /// Several lines of code, with the number of visible ones.
    Lines(u8),
    /// Pairs of value and label.
    Choice(Vec<(String, String)>),
    Check,
    /// A file, with the extensions that the browser offers.
    File(&'static str),
    Hidden,
}

impl Field {
    pub(super) fn new(name: &str, label: &str) -> Self {
        Self { name: name.to_owned(), label: label.to_owned(), ..Self::default() }
    }

    pub(super) fn hidden(name: &str, value: &str) -> Self {
        Self::new(name, "").input(Input::Hidden).value(value)
    }

    /// Returns the field that names a form's subject. An existing subject cannot be renamed.
    pub(super) fn subject(label: &str, name: &str) -> Self {
        if name.is_empty() {
            Self::new("name", label).required()
        } else {
            Self::hidden("name", name)
        }
    }

    pub(super) fn comment() -> Self {
        Self::new("comment", "Comment").hint(
            "Appears in the history of the configuration, or for a customer in the audit log.",
        )
    }

    pub(super) fn input(self, input: Input) -> Self {
        Self { input, ..self }
    }

    pub(super) fn choice(self, options: &[(&str, &str)]) -> Self {
        let options = options.iter().map(|&(value, label)| (value.to_owned(), label.to_owned()));
        self.input(Input::Choice(options.collect()))
    }

    pub(super) fn value(self, value: &str) -> Self {
        Self { value: value.to_owned(), ..self }
    }

    pub(super) fn hint(self, hint: &str) -> Self {
        Self { hint: hint.to_owned(), ..self }
    }

    pub(super) fn placeholder(self, placeholder: &str) -> Self {
        Self { placeholder: placeholder.to_owned(), ..self }
    }

    pub(super) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

impl ToHtml for Field {
    fn append_html_to(&self, output: &mut Output) {
        output.push(self.render());
    }
}

impl Field {
    fn render(&self) -> Html {
        let Self { name, label, input, value, hint, placeholder, is_required } = self;
        let id = format!("field-{name}");
        let required = *is_required;
        let about = (!hint.is_empty()).then(|| format!("hint-{name}"));
        let about = about.as_deref();
        let list = matches!(input, Input::Suggest(_)).then(|| format!("list-{name}"));
        let list = list.as_deref();
        let line = |kind: &str, completion: &str| {
            html! {
                input id=(id) type=(kind) name=(name) value=(value) placeholder=(placeholder) required[required]
                    list=[list] aria-describedby=[about] autocomplete=(completion) autocapitalize="off" spellcheck="false";
            }
        };
        let control = match input {
            Input::Hidden => return html! { input type="hidden" name=(name) value=(value); },
            Input::Text => line("text", "off"),
            Input::Suggest(values) => html! {
                (line("text", "off"))
                datalist id=[list] { @for suggested in values { option value=(suggested) {} } }
            },
            Input::Password => line("password", "new-password"),
            // HTML drops the first line break in a textarea, so add one to preserve the text's own.
            Input::Lines(rows) => html! {
                textarea id=(id) name=(name) rows=(rows) placeholder=(placeholder) required[required]
                    aria-describedby=[about] spellcheck="false" { "\n" (value) }
            },
            Input::Choice(options) => html! { select id=(id) name=(name) aria-describedby=[about] {
                @for (option, text) in options { option value=(option) selected[option == value] { (text) } }
            } },
            Input::Check => html! {
                input id=(id) type="checkbox" name=(name) value="true" aria-describedby=[about];
            },
            Input::File(extensions) => html! {
                input id=(id) type="file" accept=(extensions) required aria-describedby=[about];
            },
        };
        html! { div.field.wide[matches!(input, Input::Lines(_) | Input::File(_))].tick[matches!(input, Input::Check)] {
            label for=(id) { (label) @if required { span.muted { " (required)" } } }
            (control)
            @if let Some(about) = about { small id=(about) { (prose(hint)) } }
        } }
    }
}
