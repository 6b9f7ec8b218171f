// The frame around the pages: routing, navigation and theme.
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { currentLogin, logOut, type Login } from "./api";
import { clock, shortID, timestamp } from "./format";
import { problems, verdict } from "./health";
import { useOverview } from "./live";
import { ConnectPage } from "./pages/connect";
import { LoginPage } from "./pages/login";
import { AuditPage, EventsPage } from "./pages/logs";
import { NodesPage } from "./pages/nodes";
import { OverviewPage, UnknownStatePage } from "./pages/overview";
import { TargetsPage } from "./pages/targets";
import { VolumePage } from "./pages/volume";
import { VolumesPage } from "./pages/volumes";
import type { Overview } from "./types";
import { Badge, Empty, Icon, Loaded, Notice, Stale } from "./ui";
import "./style.css";

const sections = [
  ["overview", "Overview"],
  ["volumes", "Volumes"],
  ["nodes", "Nodes"],
  ["targets", "Targets"],
  ["events", "Events"],
  ["audit", "Audit log"],
] as const;

interface Route {
  section: string;
  name?: string;
}

function currentRoute(): Route {
  try {
    const [, section, name] = location.hash.split("/").map(decodeURIComponent);
    return { section: section || "overview", name };
  } catch {
    return { section: "invalid" };
  }
}

function useWindowState<T>(event: string, read: () => T): T {
  const [value, setValue] = useState(read);
  useLayoutEffect(() => {
    const update = () => setValue(read());
    addEventListener(event, update);
    return () => removeEventListener(event, update);
  }, [event, read]);
  return value;
}

function Page({ section, name, overview }: Route & { overview: Overview }) {
  if (overview.incomplete && section !== "events" && section !== "audit")
    return <UnknownStatePage overview={overview} />;
  switch (section) {
    case "overview":
      return <OverviewPage overview={overview} />;
    case "volumes":
      return name ? (
        <VolumePage key={name} name={name} overview={overview} />
      ) : (
        <VolumesPage overview={overview} />
      );
    case "nodes":
      return <NodesPage overview={overview} />;
    case "targets":
      return name ? <ConnectPage key={name} target={name} /> : <TargetsPage />;
    case "events":
      return <EventsPage />;
    case "audit":
      return <AuditPage />;
    default:
      return <Empty>This page does not exist.</Empty>;
  }
}

function setTheme(theme: string) {
  localStorage.setItem("theme", theme);
  document.documentElement.dataset.theme = theme;
}

function Frame({ login, route }: { login: Login; route: Route }) {
  const live = useOverview();
  const main = useRef<HTMLElement>(null);
  const { data } = live;
  const stale = !!live.error;
  const found = data ? problems(data) : [];
  useEffect(() => {
    document.title = `${route.name ?? sections.find(([id]) => id === route.section)?.[1] ?? "Not found"} · isergate`;
    main.current?.focus();
    scrollTo(0, 0);
  }, [route]);

  return (
    <div class="frame">
      <aside>
        <p class="brand">
          <img src="icon.svg" alt="" />
          isergate
        </p>
        <nav>
          {sections
            .filter(([id]) => id !== "audit" || login.role === "admin")
            .map(([id, title]) => (
              <a key={id} href={`#/${id}`} aria-current={id === route.section && "page"}>
                <Icon name={id} />
                {title}
                {id === "overview" && found.length > 0 && (
                  <Badge tone={verdict(found, stale).tone}>{found.length}</Badge>
                )}
              </a>
            ))}
        </nav>
        <div class="account">
          {data && (
            <small>
              {stale ? "Stale" : "Live"} · {clock(data.time)}
              <br />
              Node {shortID(data.nodes.find((n) => n.self)?.id)}
            </small>
          )}
          <small>
            {login.name} ({login.role})
          </small>
          <div class="inline">
            <select
              aria-label="Theme"
              value={document.documentElement.dataset.theme}
              onChange={(e) => setTheme(e.currentTarget.value)}
            >
              <option value="auto">Auto</option>
              <option value="light">Light</option>
              <option value="dark">Dark</option>
            </select>
            <button onClick={logOut}>Log out</button>
          </div>
        </div>
      </aside>
      <main ref={main} tabIndex={-1} class={stale ? "stale" : ""}>
        {stale && data && (
          <Notice>
            <b>Stale data from {timestamp(data.time)}.</b> Reconnecting to this node. If this lasts, check its
            service or open the dashboard of another node.
          </Notice>
        )}
        <Stale.Provider value={stale}>
          <Loaded from={live}>{(overview) => <Page {...route} overview={overview} />}</Loaded>
        </Stale.Provider>
      </main>
    </div>
  );
}

function App() {
  const login = useWindowState("storage", currentLogin);
  const route = useWindowState("hashchange", currentRoute);
  const link = route.section === "login" ? route.name : undefined;
  return login && !link ? <Frame key={login.id} login={login} route={route} /> : <LoginPage link={link} />;
}

setTheme(localStorage.getItem("theme") ?? "auto");
render(<App />, document.body);
