// The searches that the analysts of a tenant share.

import { api, body, type Schema } from "../../api/client";
import { useLoad } from "../../lib/load";
import { here } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Input } from "../../ui/form";
import { Failure } from "../../ui/parts";

export function Saved({ language, text, dialect }: Omit<Schema<"NewSavedSearch">, "name">) {
  const { data, error, reload } = useLoad(() => body(api.GET("/v1/events/searches")), []);
  const current = data?.searches.find((search) => search.language === language && search.text === text);
  const save = () =>
    showDialog({
      title: "Save this search for your team",
      content: (
        <>
          <pre>{text}</pre>
          <Input label="Name" name="name" required />
        </>
      ),
      submit: "Save",
      run: ({ name = "" }) => api.POST("/v1/events/searches", { body: { name, language, text, dialect } }).then(reload),
    });
  const remove = ({ id, name, by }: Schema<"SavedSearch">) =>
    showDialog({
      title: `Delete the search ${name}`,
      content: <p>It was saved by {by}, and is deleted for everybody.</p>,
      submit: "Delete",
      run: () => api.DELETE("/v1/events/searches/{id}", { params: { path: { id } } }).then(reload),
    });
  return (
    <nav class="row saved" aria-label="Saved searches">
      <Failure error={error} />
      {data?.searches.map((search) => (
        <a
          key={search.id}
          href={here({ mode: search.language, q: search.text, dialect: search.dialect ?? null })}
          title={search.text}
          aria-current={search === current}
        >
          {search.name}
        </a>
      ))}
      {current ? (
        <Button onClick={() => remove(current)}>Delete search</Button>
      ) : (
        <Button disabled={!text} onClick={save}>
          Save search
        </Button>
      )}
    </nav>
  );
}
