// The deadlines by which an incident has to be reported.

import { api, type Schema } from "../../api/client";
import { parseTime } from "../../lib/format";
import { showDialog } from "../../ui/dialog";
import { Button, Input, Select } from "../../ui/form";
import { Badge, Card } from "../../ui/parts";
import { Deadline } from "../../ui/time";
import { Reason } from "./actions";

const DEADLINES: Record<Schema<"ClockKind">, string> = {
  gdpr_authority: "GDPR: supervisory authority",
  nis2_early_warning: "NIS2: early warning",
  nis2_notification: "NIS2: notification",
  processor_notice: "GDPR: notification of a controller",
};

export function Deadlines({ incident, done }: { incident: Schema<"IncidentView">; done: () => void }) {
  const params = { path: { id: incident.id } };
  const start = () =>
    showDialog({
      title: "Start a reporting deadline",
      content: (
        <>
          <Select label="Obligation" name="clock" options={DEADLINES} />
          <Input label="Report to" name="subject" required />
          <Input label="Known since (UTC; empty for now)" name="aware" type="datetime-local" />
        </>
      ),
      submit: "Start",
      run({ clock, subject = "", aware }) {
        const body = { clock: clock as Schema<"ClockKind">, subject, aware_ms: parseTime(aware) };
        return api.POST("/v1/incidents/{id}/clocks", { params, body }).then(done);
      },
    });
  const meet = ({ clock, subject }: Schema<"ClockView">) =>
    showDialog({
      title: `Reported to ${subject}`,
      content: <Input label="Reference of the report" name="reference" required />,
      submit: "Record",
      run: ({ reference = "" }) =>
        api.POST("/v1/incidents/{id}/clocks/met", { params, body: { clock, subject, reference } }).then(done),
    });
  const stop = ({ clock, subject }: Schema<"ClockView">) =>
    showDialog({
      title: `No report to ${subject} is needed`,
      content: <Reason required />,
      submit: "Record",
      run: ({ why = "" }) =>
        api.POST("/v1/incidents/{id}/clocks/stopped", { params, body: { clock, subject, why } }).then(done),
    });
  return (
    <Card title="Reporting deadlines" tools={<Button onClick={start}>Start one</Button>}>
      {incident.clocks.map((clock) => (
        <div key={clock.clock + clock.subject} class="row">
          <span class="full">
            {DEADLINES[clock.clock]}, {clock.subject}
          </span>
          {clock.left_ms == null ? (
            <>
              <Badge tone={clock.state} /> {clock.reference}
            </>
          ) : (
            <>
              <Deadline ms={clock.due_ms} />
              <Button onClick={() => meet(clock)}>Reported</Button>
              <Button onClick={() => stop(clock)}>Not needed</Button>
            </>
          )}
        </div>
      ))}
    </Card>
  );
}
