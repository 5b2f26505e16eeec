// The choice of a person of one's own tenant, for administrators.

import { api, body } from "../../api/client";
import { useLoad } from "../../lib/load";
import { Select } from "../../ui/form";
import { Failure } from "../../ui/parts";

export function PersonField(props: { label: string; name: string; initial?: string }) {
  const { data, error } = useLoad(() => body(api.GET("/v1/access/people")), []);
  const { initial = "" } = props;
  const people = data?.people.map(({ login, person }) => [login, `${person} (${login})`]) ?? [];
  return (
    <>
      <Select {...props} options={{ [initial]: initial, ...Object.fromEntries(people) }} required />
      <Failure error={error} />
    </>
  );
}
