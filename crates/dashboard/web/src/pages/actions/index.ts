export { EndMaintenance } from "./EndMaintenance";
export { NodeActions } from "./NodeActions";
export { ServiceActions } from "./ServiceActions";
export { StackRollback } from "./StackRollback";
export { VolumeActions } from "./VolumeActions";
