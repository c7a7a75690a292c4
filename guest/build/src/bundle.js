// The bundler's configuration. jco's own console would need an import, which a policy cannot have.

const silentConsole = {
  name: "silent-console",
  resolveId: (id) => (id === "headwater:console" ? id : null),
  load: (id) => (id === "headwater:console" ? "export default new Proxy({}, { get: () => () => {} })" : null),
}

export default { plugins: [silentConsole], transform: { inject: { console: ["headwater:console", "default"] } } }
