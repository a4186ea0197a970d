
// The form that adds, changes and deletes a rule. It is served behind dashboard.js, and uses its functions.

const PREVIEW_DELAY_MS = 300;
const ORIGIN_LEASE_DOC = 'on or off: the node loads the keys of an origin either way, but some other fields need it on.';

/** What each field of a rule does, by its name. */
let fieldDocs = null;
/** Counts the edits, so that the preview of an earlier one is dropped. */
let edits = 0;
/** Whether the form has the rule of an origin. */
let isReadThrough = false;

const post = (path, form) => request(path, {
  method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(form),
});

const fieldInputs = () => [...$('#rule-fields').querySelectorAll('input')];

function formContent() {
  // An absent-value may be empty. Other fields without a value are not filled in yet.
  const filled = fieldInputs().filter((input) => input.value !== '' || input.name === 'absent-value');
  return { prefix: $('#rule-prefix').value, fields: filled.flatMap((input) => [input.name, input.value]) };
}

/** Opens the form for a row of the table, or for a new rule. `content` may propose another prefix and other fields. */
async function openRuleForm(rule, content = rule) {
  try {
    fieldDocs ??= new Map((await request('/data/rule-fields')).map(({ name, doc }) => [name, doc]));
  } catch (error) {
    return showProblems([`the form cannot be opened: ${error.message}`]);
  }
  isReadThrough = rule?.policy.startsWith('read-through') ?? false;
  $('#rule-title').textContent = rule ? 'Change the rule' : 'Add a rule';
  $('#rule-prefix').value = content?.exact_prefix ?? '';
  $('#rule-prefix').readOnly = Boolean(rule);
  $('#rule-delete').hidden = !rule;
  $('#rule-fields').replaceChildren(...(content?.fields ?? [['lease', 'on']]).map(fieldRow));
  $('#rule-preview').replaceChildren();
  $('#rule-dialog').showModal();
  formEdited();
}

function fieldRow([name, value]) {
  const input = element('input', { name, value, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' });
  const remove = element('button', { type: 'button', 'aria-label': `Remove ${name}` }, 'Remove');
  const doc = isReadThrough && name === 'lease' ? ORIGIN_LEASE_DOC : fieldDocs.get(name);
  const row = element('div', { class: 'field' }, element('label', {}, name, input), remove, element('small', {}, doc));
  remove.addEventListener('click', () => {
    row.remove();
    $('#rule-field').focus();
    formEdited();
  });
  return row;
}

function addField() {
  $('#rule-fields').append(fieldRow([$('#rule-field').value, '']));
  fieldInputs().at(-1).focus();
  formEdited();
}

async function formEdited() {
  const edit = ++edits;
  const unused = [...fieldDocs.keys()].filter((name) => !fieldInputs().some((input) => input.name === name));
  $('#rule-field').replaceChildren(...unused.map((name) => element('option', {}, name)));
  $('#rule-add-field').disabled = unused.length === 0;
  $('#rule-error').textContent = '';
  await new Promise((resume) => setTimeout(resume, PREVIEW_DELAY_MS));
  if (edit !== edits) return;
  const failed = (error) => [element('p', { class: 'error' }, `No preview: ${error.message}`)];
  const lines = await post('/data/rule-preview', formContent()).then(previewLines, failed);
  if (edit === edits) $('#rule-preview').replaceChildren(...lines);
}

function previewLines(preview) {
  const keys = (value) => `${preview.is_estimate ? 'about ' : ''}${count(value)} ${value === 1 ? 'key' : 'keys'}`;
  const list = (kind, texts) => element('ul', { class: kind }, ...texts.map((text) => element('li', {}, text)));
  return [
    element('h3', {}, `Matches ${keys(preview.keys)} on this node`),
    list('examples', preview.examples),
    preview.keys_of_other_rules > 0 && element('p', {}, `Rules with longer prefixes keep ${keys(preview.keys_of_other_rules)}.`),
    preview.replaces && element('p', {}, 'Replaces ', element('code', {}, preview.replaces)),
    preview.error ? element('p', { class: 'error' }, preview.error) : list('effects', preview.effects),
    ...(preview.effects_without_origin?.length > 0
      ? [element('p', {}, 'For a key that matches no pattern of an origin:'), list('effects', preview.effects_without_origin)]
      : []),
  ].filter(Boolean);
}

/** Sends the rule. Without fields, it is deleted. */
async function saveRule(content) {
  $('#rule-save').disabled = true;
  try {
    await post('/data/rule', { ...content, user: $('#rule-user').value, password: $('#rule-password').value });
    $('#rule-dialog').close();
    await readDetails();
  } catch (error) {
    $('#rule-error').textContent = `Not saved: ${error.message}`;
  }
  $('#rule-save').disabled = false;
}

$('#rule-add').addEventListener('click', () => openRuleForm(null));
$('#rule-add-field').addEventListener('click', addField);
$('#rule-prefix').addEventListener('input', formEdited);
$('#rule-fields').addEventListener('input', formEdited);
$('#rule-cancel').addEventListener('click', () => $('#rule-dialog').close());
$('#rule-dialog').addEventListener('close', () => {
  $('#rule-password').value = '';
});
$('#rule-delete').addEventListener('click', () => {
  const { prefix } = formContent();
  if (confirm(`Delete the rule for "${prefix}"? Its keys stay.`)) saveRule({ prefix, fields: [] });
});
$('#rule-dialog form').addEventListener('submit', (event) => {
  event.preventDefault();
  if (formContent().fields.length > 0) saveRule(formContent());
  else $('#rule-error').textContent = 'A rule needs at least one field.';
});
