// The frame around the pages: routing, navigation and theme.
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { currentLogin, logOut } from "./api";
import { ErrorBoundary } from "./boundary";
import { nodeName } from "./fleet";
import { clock, timestamp } from "./format";
import { useOverview } from "./live";
import { AdministrationPage } from "./pages/administration";
import { ConnectPage } from "./pages/connect";
import { CostPage } from "./pages/cost";
import { HostsPage } from "./pages/hosts";
import { JobsPage } from "./pages/jobs";
import { LoginPage } from "./pages/login";
import { AuditPage, EventsPage } from "./pages/logs";
import { NodesPage } from "./pages/nodes";
import { OverviewPage, UnknownStatePage } from "./pages/overview";
import { RecoveryPage } from "./pages/recovery";
import { RestorePage } from "./pages/restore";
import { RunbookPage, RunbookProvider } from "./pages/runbook";
import { SettingsPage } from "./pages/settings";
import { TargetsPage } from "./pages/targets";
import { TrashPage } from "./pages/trash";
import { VolumePage } from "./pages/volume";
import { VolumesPage } from "./pages/volumes";
import { PerformancePage } from "./performance";
import { faults, toneOf } from "./problems";
import type { Login } from "./routes";
import type { Overview } from "./types";
import { Badge, Empty, Icon, Loaded, Notice, Site, Stale } from "./ui";
import "./style.css";

const menu = {
  "": [["overview", "Overview"]],
  Storage: [
    ["volumes", "Volumes"],
    ["hosts", "Hosts"],
    ["targets", "Targets"],
    ["recovery", "Recovery"],
  ],
  Monitoring: [
    ["performance", "Performance"],
    ["cost", "Cost"],
    ["events", "Events"],
    ["jobs", "Jobs"],
    ["runbook", "Runbook"],
  ],
  Site: [
    ["nodes", "Nodes"],
    ["settings", "Settings"],
    ["administration", "Administration"],
    ["audit", "Audit log"],
  ],
} as const;
const adminSections = ["audit", "settings", "administration"];
const titles = new Map<string, string>([
  ...Object.values(menu).flat(),
  ["restore", "Restore"],
  ["trash", "Trash"],
]);

interface Route {
  section: string;
  name?: string;
  tab?: string;
  query?: string;
}

function currentRoute(): Route {
  try {
    const [path = "", query] = location.hash.split("?");
    const [, section, name, tab] = path.split("/").map(decodeURIComponent);
    return { section: section || "overview", name, tab, query };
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

function Page({ route, overview }: { route: Route; overview: Overview }) {
  const { section, name } = route;
  if (section === "runbook") return <RunbookPage id={name} />;
  if (overview.incomplete && section !== "events" && section !== "audit")
    return <UnknownStatePage overview={overview} />;
  switch (section) {
    case "overview":
      return <OverviewPage overview={overview} />;
    case "volumes":
      return name ? (
        <VolumePage key={name} name={name} tab={route.tab} query={route.query} overview={overview} />
      ) : (
        <VolumesPage key={route} query={route.query ?? ""} overview={overview} />
      );
    case "trash":
      return <TrashPage overview={overview} query={route.query} />;
    case "hosts":
      return <HostsPage overview={overview} />;
    case "performance":
      return <PerformancePage />;
    case "nodes":
      return <NodesPage overview={overview} />;
    case "targets":
      return name ? <ConnectPage key={name} target={name} /> : <TargetsPage overview={overview} />;
    case "cost":
      return <CostPage />;
    case "recovery":
      return <RecoveryPage overview={overview} />;
    case "restore":
      return <RestorePage overview={overview} />;
    case "administration":
      return <AdministrationPage />;
    case "settings":
      return <SettingsPage />;
    case "jobs":
      return <JobsPage name={name} overview={overview} />;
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
  const found = data ? faults(data) : [];
  const [menuOpen, setMenu] = useState(false); // on a phone
  const problemCount = found.length > 0 && (
    <Badge tone={stale ? "neutral" : toneOf(data?.verdict)}>{found.length}</Badge>
  );
  useEffect(() => {
    setMenu(false);
    document.title = `${route.name ?? titles.get(route.section) ?? "Not found"} · isergate`;
    if (document.activeElement?.closest(".tabs")) return;
    main.current?.focus();
    scrollTo(0, 0);
  }, [route]);

  return (
    <div class="frame">
      <aside class={menuOpen ? "open" : undefined}>
        <p class="brand">
          <img src="icon.svg" alt="" />
          isergate
        </p>
        <button class="phone" aria-expanded={menuOpen} onClick={() => setMenu(!menuOpen)}>
          Menu {problemCount}
        </button>
        <nav onClick={() => setMenu(false)}>
          {Object.entries(menu).map(([group, sections]) => (
            <div key={group} role="group" aria-label={group || undefined}>
              {group && <small aria-hidden="true">{group}</small>}
              {sections.map(
                ([id, title]) =>
                  (!adminSections.includes(id) || login.role === "admin") && (
                    <a key={id} href={`#/${id}`} aria-current={id === route.section && "page"}>
                      <Icon name={id} />
                      {title}
                      {id === "overview" && problemCount}
                    </a>
                  ),
              )}
            </div>
          ))}
        </nav>
        <div class="account">
          {data && (
            <small>
              {stale ? "Stale" : "Live"} · {clock(data.time)}
              <br />
              Node {nodeName(data, data.nodes.find((n) => n.self)?.id)}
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
          <Loaded from={live}>
            {(overview) => (
              <Site.Provider value={overview}>
                <RunbookProvider>
                  <ErrorBoundary route={route}>
                    <Page route={route} overview={overview} />
                  </ErrorBoundary>
                </RunbookProvider>
              </Site.Provider>
            )}
          </Loaded>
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
