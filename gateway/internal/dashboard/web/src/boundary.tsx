// Keeps a page that fails to render from taking the navigation with it.
import { Component, type ComponentChildren as Children } from "preact";
import { messageOf } from "./api";
import { Heading, Notice } from "./ui";

interface Props {
  /** A change of this value clears the failure, without remounting a page that works. */
  route: unknown;
  children: Children;
}

export class ErrorBoundary extends Component<Props, { failure?: { route: unknown; message: string } }> {
  componentDidCatch(error: unknown) {
    console.error(error);
    this.setState({ failure: { route: this.props.route, message: messageOf(error) } });
  }

  render() {
    const { failure } = this.state;
    if (!failure || failure.route !== this.props.route) return this.props.children;
    return (
      <>
        <Heading title="This page cannot be shown">
          <button onClick={() => this.setState({ failure: undefined })}>Try again</button>
        </Heading>
        <Notice tone="critical">
          The dashboard failed to display this page, which does not affect the gateway. After an upgrade,
          reload the page. If it fails again, use the command line, and report this error:{" "}
          <code>{failure.message}</code>
        </Notice>
      </>
    );
  }
}
