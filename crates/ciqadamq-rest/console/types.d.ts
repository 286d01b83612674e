// The console's own types, and short names for those of the API. A test generates the module "openapi" from the
// OpenAPI document; see CONTRIBUTING.md.

/** The API's types, by their names in the OpenAPI document. */
type Schemas = import("openapi").components["schemas"];

type Paths = import("openapi").paths;

/** A path without /api/v1/, and with `{}` for its parameter. */
type ShortPath<Path> = Path extends `/api/v1/${infer Rest}`
  ? Rest extends `${infer Before}{${string}}${infer After}`
    ? `${Before}{}${After}`
    : Rest
  : never;

type OperationsOf<Method extends "get" | "post" | "put" | "patch" | "delete"> = {
  [Path in keyof Paths as Paths[Path][Method] extends object
    ? `${Uppercase<Method>} ${ShortPath<Path>}`
    : never]: Paths[Path][Method];
};

/** The operations by route, such as "GET users/{}". */
type Operations = OperationsOf<"get"> &
  OperationsOf<"post"> &
  OperationsOf<"put"> &
  OperationsOf<"patch"> &
  OperationsOf<"delete">;

type JsonOf<Message> = Message extends { content: { "application/json": infer Json } } ? Json : undefined;

/** The body of a successful response. */
type ResponseOf<Route extends keyof Operations> = Operations[Route] extends { responses: infer ByStatus }
  ? JsonOf<ByStatus[Exclude<keyof ByStatus, "default">]>
  : never;

/** What a request may have. `name` is the parameter of the path. */
type RequestOf<Route extends keyof Operations> = Operations[Route] extends {
  parameters: { query?: infer Query };
  requestBody?: infer Body;
}
  ? { name?: string; query?: { [Key in keyof NonNullable<Query>]?: string }; body?: JsonOf<Body>; token?: string }
  : never;

/** A session, group or AMQP queue whose messages a page lists. */
interface QueueOwner {
  route: "sessions/{}/messages" | "groups/{}/messages" | "queues/{}/messages";
  page: string;
  parameter: string;
  afterPurge: string;
}

/** A time and a value in a chart. */
type Point = [at: number, value: number];

/** Query parameters or form values. */
type Values = Record<string, string | undefined>;

/** Content of an element. A string is always text. */
type Child = Node | string | false | null | undefined;

/** Builds a page. The signal fires when the user leaves it. */
type Page = (params: Values, signal: AbortSignal) => Child[];
