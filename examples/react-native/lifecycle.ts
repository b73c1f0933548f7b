import NetInfo from '@react-native-community/netinfo';
import { AppState } from 'react-native';
import type { KeepConnected, Tidewire } from 'tidewire';

// NetInfo would otherwise poll a server of Google's on iOS, and the client needs only its changes.
NetInfo.configure({ reachabilityShouldRun: () => false });

/** Keeps the client connected while the app is shown, and tells it of new networks. Returns a function that ends both. */
export function followApp(client: Tidewire): () => void {
  let handle: KeepConnected | undefined;
  const onAppState = (state?: string | null) => {
    // iOS reports `inactive` for Face ID and Control Center, and the connection is still good after them.
    if (state !== 'background') {
      handle ??= client.keepConnected();
    } else {
      // An app that starts in the background has no handle to release, but must pause too.
      void (handle?.release() ?? client.pause());
      handle = undefined;
    }
  };
  onAppState(AppState.currentState);
  const appState = AppState.addEventListener('change', onAppState);

  let lastNetwork: string | undefined;
  const stopNetInfo = NetInfo.addEventListener(({ type, isConnected, details }) => {
    // NetInfo also reports the first state and each change of the signal's strength, which need no new connection.
    const network = [type, isConnected, details && 'ipAddress' in details && details.ipAddress].join();
    if (lastNetwork !== undefined && network !== lastNetwork) client.networkChanged();
    lastNetwork = network;
  });

  return () => {
    appState.remove();
    stopNetInfo();
    void handle?.release();
  };
}
