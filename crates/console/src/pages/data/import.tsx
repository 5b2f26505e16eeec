// The import of a file: its columns are mapped to fields, and the result is shown before anything is written.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { useSession } from "../../api/session";
import { count, number, text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Button, Check, oneOf, Select } from "../../ui/form";
import { Card, Heading, Table } from "../../ui/parts";
import { remarks } from "./remarks";
import {
  ambiguousLine,
  convert,
  DELIMITERS,
  type Entry,
  EXISTING,
  type Existing,
  type Fault,
  KEY,
  likelyDelimiter,
  type Options,
  readSource,
  readText,
  SKIP,
  type Source,
} from "./rows";
import { type Progress, upload } from "./upload";
import { excerpt, fieldOf, keyColumn, type TableView } from "./values";

const PREVIEW_ROWS = 10;
const FAULTS_SHOWN = 100;

export function Import({ table }: { table: TableView }) {
  const { tenant } = useSession();
  const [chosen, setChosen] = useState<{ id: number; file?: File; delimiter?: string }>({ id: 0 });
  const load = useLoad(async () => {
    if (!chosen.file) return null;
    const content = await readText(chosen.file);
    const delimiter = chosen.delimiter ?? likelyDelimiter(content);
    return { delimiter, source: readSource(content, delimiter) };
  }, [chosen.id, chosen.delimiter]);
  const command = <code>{`holdfast records import ${tenant}/${table.name} FILE`}</code>;
  const delimiter = chosen.delimiter ?? (load.data?.source.isJson ? undefined : load.data?.delimiter);
  return (
    <>
      <Heading title={`Import into ${table.name}`}>
        <a href={link("data", { table: table.name })}>Back to the records</a>
      </Heading>
      <Card title="File">
        <div class="filters">
          <label class="field">
            <span class="muted small">CSV with a header, or JSON lines; in UTF-8, up to 5 MB</span>
            <input
              type="file"
              onChange={(event) => setChosen({ id: chosen.id + 1, file: event.currentTarget.files?.[0] })}
            />
          </label>
          {delimiter && (
            <Select
              label="Delimiter"
              name="delimiter"
              options={DELIMITERS}
              initial={delimiter}
              onChange={(delimiter) => setChosen({ ...chosen, delimiter })}
            />
          )}
        </div>
        <p class={load.error ? "notice bad" : "muted"} role={load.error && "alert"}>
          {load.error && `${load.error.message}. `}
          Larger files, workbooks, Parquet, and other encodings and formats of dates need {command}.
        </p>
      </Card>
      {load.data && <Mapping key={`${chosen.id}${delimiter}`} table={table} source={load.data.source} />}
    </>
  );
}

/** Returns the target that has a column's name; nothing if the user has to choose. */
function namesake(table: TableView, column: string): string {
  const name = column.toLowerCase();
  return name === keyColumn(table) ? KEY : table.fields.some((field) => field.name === name) ? name : "";
}

/** Returns the decision that is missing before an import. */
function undecided({ columns }: Source, targets: string[], generates: boolean): string | undefined {
  const open = columns.filter((_, index) => !targets[index]).map((name) => `"${excerpt(name)}"`);
  if (open.length) return `Choose a field for ${open.join(", ")}, or leave it out.`;
  const twice = targets.find((target, index) => target !== SKIP && targets.indexOf(target) < index);
  if (twice) return `Two columns go to ${twice === KEY ? "the key" : twice}.`;
  if (!targets.includes(KEY) && !generates) return "Choose the column of the keys, or let keys be generated.";
  return undefined;
}

function Mapping({ table, source }: { table: TableView; source: Source }) {
  const [options, setOptions] = useState<Options>({
    targets: source.columns.map((column) => namesake(table, column)),
    unguards: true,
    existing: "merge",
  });
  const [generates, setGenerates] = useState(false);
  // Another option would begin another import, and hide the result of this one.
  const [isRunning, setRunning] = useState(false);
  const change = (changes: Partial<Options>) => setOptions({ ...options, ...changes });
  const { targets } = options;
  const converted = useMemo(() => convert(source, table.fields, options), [source, table, options]);
  const fields = table.fields.map(({ name, kind }) => [name, `${name} (${kind})`]);
  const choices = { "": "Choose…", [KEY]: "the key", [SKIP]: "leave out", ...Object.fromEntries(fields) };
  const has = (...kinds: string[]) =>
    table.fields.some(({ name, kind }) => targets.includes(name) && kinds.includes(kind));
  const ambiguous = useMemo(() => ambiguousLine(source), [source]);
  const missing = undecided(source, targets, generates);
  return (
    <>
      <Card title="Columns">
        <fieldset class="stack bare" disabled={isRunning}>
          <div class="filters">
            {source.columns.map((column, index) => (
              <Select
                key={index}
                label={excerpt(column) || `Column ${index + 1}`}
                name={`column-${index}`}
                options={choices}
                initial={targets[index]}
                onChange={(target) => change({ targets: targets.with(index, target) })}
              />
            ))}
          </div>
          {has("float", "decimal") && (
            <div class="filters">
              <Select
                label="Decimal mark"
                name="mark"
                options={{ "": "not stated", point: "point: 1234.5", comma: "comma: 1234,5" }}
                initial={options.mark}
                onChange={(mark) => change({ mark: oneOf(["point", "comma"], mark) })}
              />
            </div>
          )}
          {has("time") && (
            <Check
              label="Times without a zone are in UTC"
              checked={Boolean(options.isUtc)}
              onChange={(isUtc) => change({ isUtc })}
            />
          )}
          {!source.isJson && (
            <Check
              label="Remove the apostrophe that exports put before = + - and @"
              checked={options.unguards}
              onChange={(unguards) => change({ unguards })}
            />
          )}
          {ambiguous && (
            <>
              <p class="notice">Line {ambiguous} means something else in an export of an earlier release.</p>
              <Check
                label="The file is an export of the second or third release"
                checked={Boolean(options.isOldExport)}
                onChange={(isOldExport) => change({ isOldExport })}
              />
            </>
          )}
          {targets.includes(KEY) ? (
            <div class="filters">
              <Select
                label="Existing records"
                name="existing"
                options={EXISTING}
                initial={options.existing}
                onChange={(existing) => change({ existing: existing as Existing })}
              />
            </div>
          ) : (
            <Check
              label="Generate keys; a second import then adds all rows again"
              checked={generates}
              onChange={setGenerates}
            />
          )}
        </fieldset>
      </Card>
      {missing ? (
        <p class="notice" role="status">
          {missing}
        </p>
      ) : (
        <Outcome
          key={JSON.stringify(options)}
          table={table}
          source={source}
          existing={targets.includes(KEY) ? options.existing : "refuse"}
          setRunning={setRunning}
          {...converted}
        />
      )}
    </>
  );
}

function Outcome(props: {
  table: TableView;
  source: Source;
  entries: Entry[];
  faults: Fault[];
  existing: Existing;
  setRunning: (isRunning: boolean) => void;
}) {
  const { table, source, entries, existing } = props;
  const { tenant } = useSession();
  const [progress, setProgress] = useState<Progress>();
  const [isDone, setDone] = useState(false);
  const doubts = useMemo(() => remarks(entries, table.fields), [entries, table]);
  const abort = useRef<AbortController>();
  useEffect(() => () => abort.current?.abort(), []);
  async function start(isDry: boolean) {
    abort.current = new AbortController();
    setDone(false);
    props.setRunning(true);
    await upload({ tenant, table, existing, isDry }, entries, setProgress, abort.current.signal);
    props.setRunning(false);
    setDone(true);
  }
  const faults = [...props.faults, ...(progress?.faults ?? [])].sort((one, other) => one.line - other.line);
  const total = entries.length + props.faults.length;
  const share = (some: number) => (some < total ? `${number(some)} of ${count(total, "row")}` : count(total, "row"));
  const removes = existing === "replace" || existing === "clear";
  const buttons =
    progress && !isDone ? (
      <Button key="stop" onClick={() => abort.current?.abort()}>
        Stop
      </Button>
    ) : (
      (!progress || progress.isDry) && (
        <>
          <Button key="check" disabled={!entries.length} onClick={() => start(true)}>
            Dry run
          </Button>
          <Button
            key="import"
            class="primary"
            disabled={!entries.length || (removes && !progress)}
            onClick={() => start(false)}
          >
            Import {share(entries.length)}
          </Button>
        </>
      )
    );
  return (
    <>
      <Card title="Preview" tools={<div class="row">{buttons}</div>}>
        <div role="status">
          {progress ? (
            <p class={isDone && progress.written === total && !progress.lost.size ? "notice good" : "notice"}>
              {verb(progress, isDone)} {share(progress.written)}: {describe(progress)} {progress.stop}{" "}
              {isDone && !progress.isDry && <a href={link("data", { table: table.name })}>Show the records</a>}
            </p>
          ) : (
            removes && <p class="notice">This can remove values. A dry run must first show how many.</p>
          )}
        </div>
        {source.joined.length > 0 && (
          <p class="notice">
            Quotes join several lines into one row at line {excerpt(source.joined.join(", "))}. Check that this is
            meant.
          </p>
        )}
        {doubts.map((doubt) => (
          <p key={doubt} class="notice">
            {doubt}
          </p>
        ))}
        <Preview table={table} entries={entries.slice(0, PREVIEW_ROWS)} />
      </Card>
      {faults.length > 0 && <Faults faults={faults} />}
    </>
  );
}

function verb({ isDry }: Progress, isDone: boolean): string {
  if (isDry) return isDone ? "Would import" : "Checking";
  return isDone ? "Imported" : "Importing";
}

function describe({ isDry, written, created, changed, same, lost }: Progress): string {
  const others = written - created - changed - same;
  const known = `${number(created)} new, ${number(changed)} changed, ${number(same)} the same`;
  const values = [...lost].map(([name, values]) => `${number(values)} of ${name}`).join(", ");
  const loss = values && ` These values ${isDry ? "would be" : "were"} removed or reset: ${values}.`;
  return `${known}${others ? `, ${number(others)} not compared` : ""}.${loss}`;
}

const Preview = ({ table, entries }: { table: TableView; entries: Entry[] }) => (
  <Table class="nowrap" columns={["Line", "Key", ...table.fields.map(({ name }) => name)]}>
    {entries.map(({ line, key, fields }) => (
      <tr key={line}>
        <td class="muted">{line}</td>
        <th scope="row">{key === undefined ? <i>generated</i> : excerpt(key)}</th>
        {table.fields.map(({ name }) => {
          const value = fieldOf(fields, name);
          return <td key={name}>{value === "" ? <i>empty text</i> : excerpt(text(value))}</td>;
        })}
      </tr>
    ))}
  </Table>
);

const Faults = ({ faults }: { faults: Fault[] }) => (
  <Card title={`${count(faults.length, "row")} left out`}>
    <Table columns={["Line", "Reason"]}>
      {faults.slice(0, FAULTS_SHOWN).map(({ line, reason }) => (
        <tr key={line}>
          <th scope="row">{line}</th>
          <td class="verbatim">{reason}</td>
        </tr>
      ))}
    </Table>
    {faults.length > FAULTS_SHOWN && <p class="muted">These are the first {FAULTS_SHOWN}.</p>}
  </Card>
);
