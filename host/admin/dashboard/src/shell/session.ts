import { createContext } from "preact"
import { useContext } from "preact/hooks"
import type { Resource } from "../api/poll"
import type { Cluster, Problem } from "../api/types"

/** What every view knows. */
export interface Session {
  isOperator: boolean
  /** False while the node cannot confirm that its metadata is current. */
  hasQuorum: boolean
  cluster: Resource<Cluster>
  problems: Resource<Problem[]>
}

export const SessionContext = createContext<Session>({ isOperator: false, hasQuorum: true, cluster: {}, problems: {} })

export const useSession = () => useContext(SessionContext)
